//! Roll-overs, splits and listings.

use leasehold::lease::Value;
use leasehold_testkit::streams::Listing;

use super::*;

fn sorted(text: String) -> String {
    let mut letters: Vec<_> = text.chars().collect();
    letters.sort_unstable();
    letters.into_iter().collect()
}

#[seeded::test]
async fn open_shards_on_a_later_page_are_read() {
    let scene = Scene::new(3);
    for _ in 0..40 {
        scene.table.open_shards().iter().for_each(|shard| drop(scene.table.roll_over(shard)));
    }
    scene.put("abcdefgh");
    scene.catch_up().await;
    assert_eq!(sorted(scene.handled()), "abcdefgh");
    let pages = scene.service.calls("DescribeStream");
    assert!(pages.iter().any(|page| page.request["ExclusiveStartShardId"].is_string()));
}

#[seeded::test]
async fn an_empty_page_does_not_end_the_listing() {
    let scene = Scene::new(101);
    let shards = scene.table.open_shards();
    shards[..100].iter().for_each(|shard| scene.table.list(shard, Listing::Omitted));
    assert_eq!(scene.catch_up().await.shards[0].shard, shards[100]);
}

#[seeded::test]
async fn reading_starts_with_684_shards_and_failing_calls() {
    let scene = Scene::new(114);
    scene.put("abcdefgh");
    for _ in 0..5 {
        scene.table.open_shards().iter().for_each(|shard| drop(scene.table.roll_over(shard)));
    }
    scene.service.fail("DescribeStream", 3, "ThrottlingException");
    scene.service.fail("GetShardIterator", 7, "InternalServerError");
    let began = Instant::now();
    scene.run(orders(), Run::lasting(secs(8))).await.unwrap();
    assert_eq!(sorted(scene.handled()), "abcdefgh");
    assert!(scene.handled.lock().unwrap()[0].1 - began < secs(3));
}

#[seeded::test]
async fn the_last_page_is_delivered_before_the_shard_ends() {
    let scene = Scene::new(1);
    let shard = scene.shard();
    scene.put("abc");
    scene.table.roll_over(&shard);
    let run = scene.run_slowly(orders(), until_caught_up(), secs(8));
    let meanwhile = async {
        sleep(secs(7)).await;
        assert!(!scene.is_finished(&shard).await);
    };
    tokio::join!(run, meanwhile).0.unwrap();
    assert_eq!(scene.handled(), "abc");
    assert!(scene.is_finished(&shard).await);
}

/// §parents-first
#[seeded::test]
async fn a_backlog_is_read_from_parent_to_child() {
    let scene = Scene::new(1);
    let first = scene.shard();
    scene.put("ab");
    scene.table.idle(&first, 5);
    scene.put("c");
    let second = scene.table.roll_over(&first);
    // A listing may show a parent as open.
    scene.table.list(&first, Listing::Open);
    scene.put("de");
    scene.table.split(&second, 2);
    scene.put("f");
    scene.run_slowly(orders(), until_caught_up(), secs(4)).await.unwrap();
    assert_eq!(scene.handled(), "abcdef");
}

#[seeded::test]
async fn a_roll_over_pauses_delivery_for_under_two_seconds() {
    for ignores_filter in [false, true] {
        let scene = Scene::with(1, Options { ignores_filter, ..Options::default() });
        let changes = async {
            for step in 0..200 {
                sleep(Duration::from_millis(100)).await;
                if step % 47 == 46 {
                    scene.table.roll_over(&scene.shard());
                }
                scene.put("a");
            }
        };
        scene.run_during(30, changes).await;
        let times: Vec<_> = scene.handled.lock().unwrap().iter().map(|(_, at)| *at).collect();
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert_eq!(times.len(), 200);
        assert!(longest < secs(1), "{longest:?}");
    }
}

#[seeded::test]
async fn a_roll_over_of_an_idle_shard_takes_one_listing_call() {
    let scene = Scene::new(1);
    let events = async {
        sleep(secs(10)).await;
        let (calls, rolled) = (scene.service.calls("DescribeStream").len(), Instant::now());
        scene.table.roll_over(&scene.shard());
        scene.put("a");
        sleep(secs(10)).await;
        assert!(scene.handled.lock().unwrap()[0].1 - rolled < secs(2));
        let [call] = &scene.service.calls("DescribeStream")[calls..] else { panic!("one call") };
        assert_eq!(call.request["ShardFilter"]["Type"], "CHILD_SHARDS");
    };
    scene.run_during(30, events).await;
}

#[seeded::test]
async fn children_that_are_listed_late_are_found_without_a_restart() {
    let scene = Scene::new(1);
    let events = async {
        sleep(secs(5)).await;
        let children = scene.table.split(&scene.shard(), 2);
        children.iter().for_each(|child| scene.table.list(child, Listing::Omitted));
        scene.put("abcdefgh");
        for child in &children {
            sleep(secs(3)).await;
            scene.table.list(child, Listing::Accurate);
        }
    };
    scene.run_during(80, events).await;
    assert_eq!(sorted(scene.handled()), "abcdefgh");
}

#[seeded::test]
async fn a_closed_shard_without_children_blocks_no_other() {
    let scene = Scene::new(2);
    let closed = scene.shard();
    let child = scene.table.roll_over(&closed);
    scene.table.list(&child, Listing::Omitted);
    let events = async {
        sleep(secs(10)).await;
        scene.put("abcdefgh");
    };
    scene.run_during(20, events).await;
    assert!(scene.is_finished(&closed).await);
    assert!((1..8).contains(&scene.handled().len()), "{}", scene.handled());
    scene.table.list(&child, Listing::Accurate);
    scene.catch_up().await;
    assert_eq!(sorted(scene.handled()), "abcdefgh");
}

#[seeded::test]
async fn an_expired_parent_is_a_gap_only_if_it_was_unfinished() {
    for was_finished in [true, false] {
        let scene = Scene::new(1);
        let parent = scene.shard();
        scene.put("a");
        scene.catch_up().await;
        scene.table.roll_over(&parent);
        if was_finished {
            scene.catch_up().await;
        }
        sleep(secs(23 * 3_600)).await;
        scene.put("b");
        if was_finished {
            scene.catch_up().await;
        }
        sleep(secs(2 * 3_600)).await;
        scene.table.remove(&parent);
        scene.put("c");
        let gaps = scene.catch_up().await.gaps;
        assert_eq!((&*scene.handled(), gaps > 0), ("abc", !was_finished));
    }
}

/// §finished-rows-expire
#[seeded::test]
async fn only_finished_rows_expire_and_deleting_them_replays_nothing() {
    let scene = Scene::new(1);
    let mut shards = vec![scene.shard()];
    for letter in ["a", "b", "c"] {
        scene.put(letter);
        shards.push(scene.table.roll_over(&scene.shard()));
    }
    scene.catch_up().await;
    let expiry = async |key: LeaseKey| {
        let row = scene.leases.read(&[key]).await.unwrap().remove(0).unwrap().unwrap();
        row.get("expires_at").cloned()
    };
    let open = shards.pop().unwrap();
    assert_eq!(expiry(key(&open)).await, None);
    assert_eq!(expiry(LeaseKey::stream(None, STREAM)).await, None);
    for shard in &shards {
        let Some(Value::Number(at)) = expiry(key(shard)).await else {
            panic!("{shard} never expires")
        };
        let week = i128::from(EPOCH_SECONDS + 7 * 24 * 3_600);
        assert!((week..week + 10).contains(&i128::from(at)), "{at}");
        scene.leases.inner().delete(&key(shard));
    }
    // Both while the shards are still listed, and afterwards.
    for is_listed in [true, false] {
        shards.iter().filter(|_| !is_listed).for_each(|shard| scene.table.remove(shard));
        scene.put("d");
        let summary = scene.catch_up().await;
        assert!(summary.duration_ms < 2_500 && summary.gaps == 0, "{summary:?}");
    }
    assert_eq!(scene.handled(), "abcdd");
}

/// §deleted-row-pauses
#[seeded::test]
async fn time_to_live_pauses_no_run_that_has_seen_the_row() {
    for is_listed in [true, false] {
        let scene = Scene::new(1);
        let events = async {
            scene.put("a");
            sleep(secs(5)).await;
            let parent = scene.shard();
            scene.table.roll_over(&parent);
            sleep(secs(30)).await;
            assert!(scene.is_finished(&parent).await);
            if !is_listed {
                scene.table.remove(&parent);
            }
            scene.leases.inner().delete(&key(&parent));
            // Finished rows are scanned every 300 s.
            sleep(secs(300)).await;
            scene.put("b");
        };
        scene.run_during(360, events).await;
        assert_eq!((&*scene.handled(), scene.is_paused().await), ("ab", false));
    }
}

/// §deleted-row-pauses: the new stream's shards have no rows.
#[seeded::test]
async fn stream_that_is_replaced_during_a_run_is_not_paused() {
    let scene = Scene::new(1);
    let events = async {
        sleep(secs(5)).await;
        scene.put("a");
        scene.table.disable();
        scene.service.enable("orders", 1).put(json!({ "id": { "S": "new" } }));
    };
    let error = tokio::join!(scene.run(orders(), Run::lasting(secs(120))), events).0.unwrap_err();
    assert!(error.to_string().contains("was replaced by"), "{error}");
    scene.table.remove_stream();
    scene.run(orders(), until_caught_up()).await.unwrap_err();
    assert_eq!((&*scene.handled(), scene.is_paused().await), ("a", false));
}

#[seeded::test]
async fn a_run_starts_as_quickly_on_an_old_table() {
    let scene = Scene::new(1);
    let (mut shards, mut costs) = (vec![scene.shard()], Vec::new());
    for generation in 0..30_usize {
        sleep(secs(4 * 3_600)).await;
        shards.push(scene.table.roll_over(&scene.shard()));
        generation.checked_sub(6).inspect(|expired| scene.table.remove(&shards[*expired]));
        scene.put("a");
        let began = Instant::now();
        assert_eq!(scene.catch_up().await.gaps, 0);
        costs.push(scene.handled.lock().unwrap()[generation].1 - began);
    }
    assert!(costs.iter().all(|cost| *cost < secs(1)), "{costs:?}");
}

#[seeded::test]
async fn a_replaced_stream_is_drained_before_the_run_fails() {
    for by_arn in [false, true] {
        let scene = Scene::new(1);
        scene.put("a");
        scene.catch_up().await;
        scene.put("b");
        scene.table.disable();
        let new = scene.service.enable("orders", 1);
        new.put(json!({ "id": { "S": "new" } }));
        let subscription = if by_arn { Subscription::new(new.stream_arn()) } else { orders() };
        for is_removed in [false, false, true] {
            if is_removed {
                scene.table.remove_stream();
            }
            let error =
                scene.run(subscription.clone(), until_caught_up()).await.unwrap_err().to_string();
            assert!(
                error.contains(&new.stream_arn()) && error.contains("leasehold reset"),
                "{error}"
            );
            assert_eq!(scene.handled(), "ab");
        }
    }
}

#[seeded::test]
async fn a_stream_that_is_disabled_during_a_run_is_drained_and_reported() {
    let scene = Scene::new(2);
    let events = async {
        sleep(secs(5)).await;
        scene.put("abcd");
        scene.table.disable();
    };
    let error = tokio::join!(scene.run(orders(), Run::lasting(secs(30))), events).0.unwrap_err();
    assert!(error.to_string().contains("is disabled"), "{error}");
    assert_eq!(sorted(scene.handled()), "abcd");
}

#[seeded::test]
async fn a_new_child_that_is_missing_for_a_while_is_not_finished() {
    let scene = Scene::new(1);
    let events = async {
        sleep(secs(5)).await;
        scene.service.fail("GetShardIterator", 1, "ResourceNotFoundException");
        let listings = scene.service.calls("DescribeStream").len();
        let child = scene.table.roll_over(&scene.shard());
        scene.put("a");
        // Only the reply to `CHILD_SHARDS` names the child.
        for _ in 0..3_000 {
            if scene.service.calls("DescribeStream").len() > listings {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
        scene.table.list(&child, Listing::Omitted);
        sleep(secs(10)).await;
        let opened = scene.service.calls("GetShardIterator");
        assert!(opened.iter().any(|call| call.request["ShardId"] == child.as_str()));
        assert!(!scene.is_finished(&child).await);
        scene.service.heal();
        scene.table.list(&child, Listing::Accurate);
    };
    let gaps = scene.run_during(120, events).await.gaps;
    assert_eq!((&*scene.handled(), gaps), ("a", 0));
}

#[seeded::test]
async fn shards_that_roll_over_together_share_a_listing() {
    let scene = Scene::new(64);
    let letters: String = ('\u{100}'..'\u{300}').collect();
    let rolled_at = Instant::now() + secs(10);
    let roll_over = async {
        tokio::time::sleep_until(rolled_at).await;
        scene.table.open_shards().iter().for_each(|shard| drop(scene.table.roll_over(shard)));
        scene.put(&letters);
    };
    scene.run_during(25, roll_over).await;
    let handled = scene.handled.lock().unwrap();
    let took = handled.iter().map(|(_, at)| *at - rolled_at).max().unwrap();
    let calls =
        scene.service.calls("DescribeStream").iter().filter(|it| it.at >= rolled_at).count();
    println!("{calls} calls of DescribeStream, and {took:?} until the last child's change");
    assert_eq!(handled.len(), letters.chars().count());
    assert!(calls < 100 && took < secs(3), "{calls} calls in {took:?}");
}
