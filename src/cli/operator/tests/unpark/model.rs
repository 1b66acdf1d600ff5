//! Something happens at one of the command's calls, and the operator repeats the command until it succeeds.
//!
//! At full size, each call meets a kill and one other event. `SEED` changes the shards, the records and that choice.

use fastrand::Rng;
use leasehold_testkit::seed;

use super::*;

const EVENTS: [Event; 6] =
    [Event::Kill, Event::Failure, Event::LostReply, Event::CtrlC, Event::Resume, Event::Crash];

const KEYS: [&str; 3] = ["tea", "tart", "milk"];

/// Parks two keys, one by a wrong record. A crash then has some of their records given up twice. With lanes, one may lag
/// at that crash.
async fn cause_incident(shop: &Shop, random: &mut Rng) {
    shop.park_tea().await;
    shop.put("tart?");
    shop.until_parked(2).await;
    if !shop.setup.is_fifo {
        // A backlog of over 30 batches in one shard takes a second pass.
        let backlog = if random.u8(..3) == 0 { 2 } else { random.u64(30..40) };
        shop.while_producing(&KEYS, secs(1), sleep(secs(backlog))).await;
    }
    // These keys get no records after the crash, which would hide a wrong last value.
    let mut items = Vec::new();
    if shop.setup.mode.lanes() > 1 && random.u8(..4) > 0 {
        let shard = random.usize(..shop.setup.shards);
        items = shop.park_with_a_lagging_lane(shard, random.usize(2..=4)).await;
    }
    let items = Vec::from_iter(items.iter().map(String::as_str));
    if !items.is_empty() {
        // Long enough for a renewal to store the positions.
        shop.while_producing(&items, secs(2), sleep(secs(random.u64(5..10)))).await;
    }
    let before_crash = sleep(Duration::from_millis(random.u64(1_500..2_500)));
    shop.while_producing(&[&items[..], &KEYS].concat(), secs(1), before_crash).await;
    shop.crash.notify_waiters();
    shop.split();
    KEYS.iter().for_each(|key| drop(shop.put(key)));
    sleep(secs(random.u64(10..25))).await;
}

async fn repair(shop: &Shop, calls: &Calls, interval: Duration) {
    let excerpt = shop.excerpt().await;
    let edits = corrections(&excerpt);
    let first = shop.while_producing(&KEYS, interval, shop.unpark_with(calls, Some(&edits))).await;
    let Err(error) = first else { return };
    let survey = shop.site.survey().await;
    if survey.pause != PauseState::Running {
        assert!(survey.is_unparking);
        assert!(error.to_string() == "killed" || error.to_string().contains("PAUSED"), "{error}");
    }

    if shop.storage.hidden() > 0 {
        assert_ne!(calls.planned.unwrap().1, Event::CtrlC);
        let repeated = shop.unpark_with(&Calls::default(), Some(&edits)).await;
        assert_fails(repeated, Exit::Refused, "are hidden");
        assert_eq!(shop.site.survey().await.pause, PauseState::Running);
        shop.storage.set_hidden(false);
    }
    // A crashed owner's last batch is in doubt until a run has given it up again.
    if error.to_string().contains("once runs have caught up") {
        sleep(secs(20)).await;
    }
    let excerpt = shop.excerpt().await;
    let repeat = async { shop.unpark_with(&Calls::default(), Some(&corrections(&excerpt))).await };
    shop.while_producing(&KEYS, interval, repeat).await.unwrap();
}

/// Up to the planned event, each history of one `seed` is the same. Returns its numbers of shards and live passes.
fn play(setup: Setup, seed: u64, calls: &Calls) -> (usize, usize) {
    crate::seed_thread(seed);
    let mut random = Rng::with_seed(seed);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(Box::pin(async {
        let shop = Shop::open(Setup { shards: random.usize(1..=4), ..setup }).await;
        shop.storage.contents().count_lag = secs(random.u64(1..5));
        let history = async {
            cause_incident(&shop, &mut random).await;
            Box::pin(repair(&shop, calls, Duration::from_millis(random.u64(2_500..4_000)))).await;
            shop.assert_repaired(setup.mode != Mode::Transactions).await;
        };
        shop.while_reading(history).await;
        (shop.setup.shards, shop.passes())
    }))
}

/// The events to play, each with the index of its call among the `names` of an undisturbed command.
fn choose_events(names: &[String], seed: u64) -> Vec<(usize, Event)> {
    let mut random = Rng::with_seed(seed);
    if is_full_size() {
        let both = |index| [(index, Event::Kill), (index, EVENTS[random.usize(1..EVENTS.len())])];
        return (0..names.len()).flat_map(both).collect();
    }
    // The release has few calls, so an even sample would miss it.
    let paused_from = names.iter().position(|name| name == "pause").unwrap();
    let released_from = names.iter().position(|name| name == "write").unwrap();
    let mut phases = [0..paused_from, paused_from..released_from, released_from..names.len()];
    random.shuffle(&mut phases);
    phases.into_iter().cycle().map(|phase| random.usize(phase)).zip(EVENTS).collect()
}

#[test]
fn repeated_repair_ends_right_after_any_event_at_any_call() {
    let mut histories = 0;
    let mut repeated = 0;
    for (case, setup) in (0..6).zip(Setup::all()) {
        let seed = seed::of_case(case);
        let undisturbed = Calls::default();
        let (shards, passes) = play(setup, seed, &undisturbed);
        repeated += usize::from(shards > 1 && passes > 1);
        let names = undisturbed.names();
        for (index, event) in choose_events(&names, seed) {
            println!("{event:?} at call {index} of {}, {}", names.len(), names[index]);
            play(setup, seed, &Calls::with(index, event));
            histories += 1;
        }
    }
    println!(
        "{histories} histories hold; {repeated} setups had several shards and repeated passes"
    );
    assert!(repeated > 0 || seed::current() != 0, "the default sample must have one");
}
