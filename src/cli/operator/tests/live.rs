//! Resets beside a producer that keeps writing, on both kinds of stream.

use std::assert_matches;

use tokio::time::Instant;

use super::effects::at;
use super::*;
use crate::cli::operator::effect::MoveEffect;

const STREAMS: [&str; 2] = ["orders", "dynamodb:orders"];

impl Site {
    /// A shard whose only record is handled.
    async fn caught_up(stream: &str) -> Self {
        let site = Self::named(stream, 1);
        sleep(secs(300)).await;
        let handled = site.put(0, "a");
        site.reset(&[0], ResetTo::After(handled)).await.unwrap();
        site
    }

    /// Awaits `command` while the shard gets a record between any two reads. Also returns how long it took.
    async fn while_producing<T>(&self, command: impl Future<Output = T>) -> (T, Duration) {
        let produce = async {
            for _ in 0..1_000 {
                sleep(Duration::from_millis(400)).await;
                self.put(0, "n");
            }
        };
        let began = Instant::now();
        tokio::select! {
            biased;
            result = command => (result, began.elapsed()),
            () = produce => panic!("the command does not end"),
        }
    }
}

#[seeded::test]
async fn plan_of_a_recent_time_does_not_follow_the_producer() {
    for stream in STREAMS {
        let site = Site::caught_up(stream).await;
        site.put(0, "bc");
        sleep(secs(10)).await;
        for to in [at(site.clock.wall() - secs(6)), LATEST] {
            let (effects, took) = site.while_producing(site.effects(&[], to)).await;
            assert_matches!(effects[..], [MoveEffect::Skips { records: 2.., is_exact: true }]);
            assert!(took <= secs(3), "{stream}: {took:?}");
        }
    }
}

#[seeded::test]
async fn rewind_only_waits_for_one_minute() {
    for stream in STREAMS {
        let site = Site::caught_up(stream).await;
        let time = site.clock.wall() - secs(6);
        let (unmoved, took) = site.while_producing(site.rewind(at(time))).await;
        assert!(unmoved.unwrap().is_empty(), "{stream}");
        assert!((secs(53)..secs(59)).contains(&took), "{stream}: {took:?}");
    }
}

#[seeded::test]
async fn rewind_only_finds_a_late_record_among_new_ones() {
    for stream in STREAMS {
        for delay in [1, 5, 30, 52] {
            let site = Site::caught_up(stream).await;
            let time = site.clock.wall() - secs(6);
            let late = async {
                sleep(secs(delay)).await;
                site.put_at("b", time - secs(1));
            };
            let rewind = async { tokio::join!(site.rewind(at(time)), late).0 };
            let (unmoved, _) = site.while_producing(rewind).await;
            assert_eq!(unmoved.unwrap(), [id(0)], "{stream}, after {delay} s");
        }
    }
}

#[seeded::test]
async fn rewind_only_refuses_a_held_shard_before_its_wait() {
    for stream in STREAMS {
        let site = Site::caught_up(stream).await;
        site.take(0, "run").await;
        let time = site.clock.wall() - secs(6);
        let (refused, took) = site.while_producing(site.rewind(at(time))).await;
        assert_fails(refused, Exit::Refused, "pause --wait");
        assert!(took <= secs(3), "{stream}: {took:?}");
    }
}
