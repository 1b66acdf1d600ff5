//! Release, pause, parked keys, clean and status.

use super::*;
use crate::cli::operator::status::{LeaseState, StreamStatus};
use crate::cli::operator::{clean, leases, pause};

/// §forced-release: whether or not the owner reaches the table, and whether or not the tool is killed.
#[seeded::test]
async fn released_shard_stays_unavailable_while_its_handler_runs() {
    for (is_cut_off, is_killed) in [(false, false), (true, false), (true, true)] {
        let site = Site::new(1);
        site.put(0, "a");
        let link = TableLink::to(&site.table);
        let work = Arc::new(tokio::sync::Mutex::new(()));
        let at_work = work.clone();
        let stuck = move |_: Batch| {
            let work = work.clone();
            async move {
                let _working = work.lock().await;
                std::future::pending::<()>().await;
            }
        };
        let broker = site.broker(link.clone(), Position::TrimHorizon, stuck);
        let release = async {
            sleep(secs(4)).await;
            let survey = site.survey().await;
            let shard = id(0);
            assert_fails(
                leases::seize(&site.context, &survey, &shard, None).await,
                Exit::Refused,
                "--force",
            );
            // The owner renews after the survey.
            sleep(secs(3)).await;
            assert!(at_work.try_lock().is_err());
            link.cut_after(usize::from(!is_cut_off));
            let seized =
                leases::seize(&site.context, &survey, &shard, Some(Duration::ZERO)).await.unwrap();
            if !is_killed {
                leases::free(&site.context, seized.unwrap()).await.unwrap();
            }
        };
        let rival = async {
            sleep(secs(1)).await;
            let free = async {
                while site.survey().await.require_free(&[&id(0)]).is_err() {
                    sleep(Duration::from_millis(100)).await;
                }
            };
            tokio::time::timeout(secs(180), free).await.expect("the shard becomes free");
            assert!(at_work.try_lock().is_ok(), "the handler is still at work");
            assert_eq!(site.survey().await.editable(&id(0)).unwrap().owner.is_some(), is_killed);
        };
        let _ = tokio::join!(broker.run(Run::lasting(secs(60))), release, rival);
        assert_eq!(site.run(Position::TrimHorizon).await, "a");
    }
}

#[seeded::test]
async fn release_does_not_affect_a_new_owner() {
    let site = Site::new(1);
    site.take(0, "dead").await;
    let survey = site.survey().await;
    sleep(secs(11)).await;
    site.take(0, "successor").await;
    assert_fails(
        leases::seize(&site.context, &survey, &id(0), Some(secs(0))).await,
        Exit::Refused,
        "successor",
    );
}

/// §pause, §parked-keys
#[seeded::test]
async fn running_consumer_notices_a_released_key_and_a_pause() {
    let site = Site::new(1);
    site.park(0, "x").await;
    site.park(0, "y").await;
    site.put(0, "axy");
    let steer = async {
        let survey = site.survey().await;
        sleep(secs(5)).await;
        leases::unpark(&site.context, &survey, "x").await.unwrap();
        assert_fails(
            leases::unpark(&site.context, &survey, "z").await,
            Exit::NotFound,
            "not parked",
        );
        sleep(secs(4)).await;
        site.put(0, "bxy");
        pause::pause(&site.context).await.unwrap();
        pause::wait_for_release(&site.context, secs(30), drop).await.unwrap();
        site.put(0, "c");
    };
    assert_eq!(tokio::join!(site.run(Position::TrimHorizon), steer).0, "abx");
    assert_eq!(site.survey().await.parked(), [(id(0).as_str(), "y")]);
    pause::resume(&site.context, false).await.unwrap();
    assert_eq!(site.run(Position::TrimHorizon).await, "c");

    site.take(0, "deaf").await;
    assert_fails(
        pause::wait_for_release(&site.context, secs(7), drop).await,
        Exit::Refused,
        "held by deaf",
    );
}

/// §clean-changes-no-position
#[seeded::test]
async fn clean_keeps_rows_that_are_still_needed() {
    let site = Site::new(1);
    site.put(0, "a");
    site.stream.split(&id(0));
    site.put(1, "b");
    site.run(Position::TrimHorizon).await;
    let kept = async |shard| {
        let keys =
            [site.key(shard).to_string(), format!("other/{}", site.key(0)), "orders".to_owned()];
        let plan = clean::plan(&site.context, &site.survey().await, &keys).await.unwrap();
        plan.into_iter().map(|leftover| leftover.kept.unwrap_or_default()).collect::<Vec<_>>()
    };
    assert!(kept(0).await.is_empty(), "it is listed");
    site.stream.forget(&id(0));
    assert!(kept(0).await[0].contains("not past retention"));
    for _ in 0..3 {
        sleep(DAY / 2).await;
        site.run(Position::Latest).await;
    }
    assert!(kept(0).await[0].contains("000002 has no checkpoint"));
    site.put(2, "c");
    site.run(Position::Latest).await;
    assert_eq!(kept(0).await, [""]);
    site.table.delete(&site.key(0));
    site.put(2, "d");
    assert_eq!(site.run(Position::TrimHorizon).await, "d");
    site.stream.forget(&id(1));
    assert!(kept(1).await[0].contains("unfinished"));
}

#[seeded::test]
async fn status_reports_each_state_and_the_awaited_parents() {
    use LeaseState::{Expired, Finished, Free, Held, Invalid, Waiting};
    let site = Site::new(4);
    site.put(0, "a");
    site.stream.merge(&id(2), &id(3));
    site.run(Position::TrimHorizon).await;
    site.stream.merge(&id(0), &id(1));
    site.take(1, "dead").await;
    sleep(secs(100)).await;
    site.take(0, "alive").await;
    let no_expiry = Change { owner: Edit::Set("x".into()), ..Change::default() };
    site.table.update(&site.key(3), &Condition::Always, &no_expiry).await.unwrap();
    let shards = StreamStatus::of(&site.context, &site.survey().await).shards;
    let states: Vec<_> = shards.iter().map(|shard| shard.state).collect();
    assert_eq!(states, [Held, Expired, Finished, Invalid, Free, Waiting]);
    assert_eq!(shards[5].waits_for, [id(0), id(1)]);
    assert_eq!((shards[0].expires_in_ms, shards[1].expires_in_ms), (Some(10_000), Some(-90_000)));
    assert!(
        shards[0].age_ms >= Some(150_000)
            && (100_000..110_000).contains(&shards[0].lag_ms.unwrap())
    );
    assert_fails(site.reset(&[3], HORIZON).await, Exit::Refused, "lease_expiry");
}

#[test]
fn only_the_first_command_replaces_a_pause_from_a_console() {
    let mut row =
        Attributes::from([("paused".to_owned(), crate::lease::Value::Other("true".into()))]);
    let (condition, counter) = pause::compare_and_swap(&row);
    assert!(condition.holds(Some(&row)));
    Change { pause: Edit::Set("editing".into()), counter, ..Change::default() }.apply(&mut row);
    assert!(!condition.holds(Some(&row)));
}
