//! Something happens at one of the calls of `redrive --replay`, somebody resumes, and the operator repeats the three
//! commands.
//!
//! At full size, each call meets every event. The sample has each event in each phase, and `SEED` chooses the calls.

use fastrand::Rng;
use leasehold_testkit::sample::sized;
use leasehold_testkit::seed;

use super::*;

const EVENTS: [Event; 6] = [
    Event::Kill,
    Event::Failure,
    Event::LostReply,
    Event::CtrlC,
    Event::Resume,
    Event::BriefResume,
];

/// `key0` and `key2` are in the first shard, which is split. `key3` has no change after the one that is given up.
async fn cause_incident(outage: &Outage) {
    outage.handle(&["key0", "key1", "key2", "key3"]).await;
    sleep(APART).await;
    outage.give_up(&["key0"]).await;
    outage.handle(&["key0"]).await;
    sleep(APART).await;
    outage.give_up(&["key1", "key2", "key3"]).await;
    outage.shop.split();
    outage.handle(&["key1", "key2"]).await;
}

/// Whether a batch that the next redrive would read has a change of `key`.
fn is_stored(outage: &Outage, key: &str) -> bool {
    let documents = match &*outage.file.borrow() {
        Some(file) => std::fs::read_to_string(file).unwrap(),
        None => outage.shop.storage.bodies().concat(),
    };
    // A change's value is its sequence number, and bisection has left one change in each batch.
    let written = outage.shop.written.borrow();
    let has_batch = |value| documents.contains(&format!(r#""startSequenceNumber":"{value}""#));
    by_key(&written)[key].iter().any(has_batch)
}

async fn repair(outage: &Outage, calls: &Calls) {
    outage.pause().await;
    let first = outage.replay_with(calls).await;
    outage.resume().await;
    if first.is_ok() {
        return;
    }
    for key in outage.stale_keys() {
        assert!(is_stored(outage, &key), "{key} has an old value for good, after {first:?}");
    }

    // The messages of a killed redrive are hidden for half an hour.
    outage.shop.storage.set_hidden(false);
    outage.pause().await;
    outage.replay().await.unwrap();
    assert_eq!(outage.shop.site.survey().await.pause, PauseState::Paused);
    outage.resume().await;
}

/// Up to the planned event, each history of one `seed` is the same.
fn play(store: Store, setup: Setup, seed: u64, calls: &Calls) {
    crate::seed_thread(seed);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(Box::pin(async {
        let outage = Outage::start(store, setup).await;
        let history = async {
            cause_incident(&outage).await;
            if store == Store::File {
                outage.export();
            }
            Box::pin(repair(&outage, calls)).await;
            outage.assert_newest_values();
            assert!(store == Store::File || outage.stored_batches() == 0);
        };
        outage.shop.while_reading(history).await;
    }));
}

/// The events to play, each with the index of its call among the `names` of an undisturbed command.
fn choose_events(names: &[String], seed: u64) -> Vec<(usize, Event)> {
    if is_full_size() {
        return (0..names.len()).flat_map(|index| EVENTS.map(|event| (index, event))).collect();
    }
    let mut random = Rng::with_seed(seed);
    let rewind = names.iter().position(|name| name == "pause").unwrap();
    let deliveries = names.iter().rposition(|name| name == "pause").unwrap() + 1;
    let mut events = Vec::new();
    for phase in [0..rewind, rewind..deliveries, deliveries..names.len()] {
        events.extend(EVENTS.map(|event| (random.usize(phase.clone()), event)));
    }
    // Only a call of the handler that is late can write an old value after its replay.
    let first_call = names.iter().position(|name| name == "invoke").unwrap();
    events.extend([(first_call, Event::Resume), (first_call, Event::BriefResume)]);
    events
}

fn play_events(store: Store, setups: [(Mode, bool); 3]) {
    let mut histories = 0;
    for (case, (mode, is_table)) in (0..sized(1, 3)).zip(setups) {
        let setup = Setup { mode, is_table, shards: 2, ..WITHOUT_PARKING };
        let seed = seed::of_case(case);
        let undisturbed = Calls::default();
        play(store, setup, seed, &undisturbed);
        let names = undisturbed.names();
        for (index, event) in choose_events(&names, seed) {
            println!("{event:?} at call {index} of {}, {}", names.len(), names[index]);
            play(store, setup, seed, &Calls::with(index, event));
            histories += 1;
        }
    }
    println!("{histories} histories hold with {store:?}");
}

#[test]
fn repeated_replay_of_a_bucket_ends_with_the_newest_values() {
    let setups = [(Mode::Transactions, false), (Mode::OneLane, true), (Mode::TwoLanes, false)];
    play_events(Store::Bucket, setups);
}

#[test]
fn repeated_replay_of_a_standard_queue_ends_with_the_newest_values() {
    let setups = [(Mode::TwoLanes, false), (Mode::Transactions, true), (Mode::OneLane, false)];
    play_events(Store::StandardQueue, setups);
}

#[test]
fn repeated_replay_of_a_fifo_queue_ends_with_the_newest_values() {
    let setups = [(Mode::OneLane, true), (Mode::Transactions, false), (Mode::TwoLanes, false)];
    play_events(Store::FifoQueue, setups);
}

#[test]
fn repeated_replay_of_a_file_ends_with_the_newest_values() {
    let setups = [(Mode::OneLane, false), (Mode::Transactions, false), (Mode::TwoLanes, true)];
    play_events(Store::File, setups);
}
