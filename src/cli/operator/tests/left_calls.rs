//! The operator's commands after a lease that may have left a call running (§calls-never-overlap).

use std::assert_matches;

use tokio::time::Instant;

use super::*;
use crate::cli::operator::status::{LeaseState, StreamStatus};
use crate::cli::operator::{edits, leases, pause};
use crate::handler::{Handled, HandlerError};
use crate::lease::{LEASE_DURATION, Row};

const TIMEOUT: Duration = Duration::from_secs(200);
const COLD_START: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(86_400);

struct Function;

impl Handler for Function {
    async fn handle(&self, _: Batch) -> Result<Handled, HandlerError> {
        Ok(Handled::All)
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        Some("arn:aws:lambda:us-east-1:123456789012:function:handler".to_owned())
    }

    fn time(&self) -> Option<Duration> {
        Some(TIMEOUT)
    }
}

impl Site {
    /// A stream that a handler function has read. The operator's settings do not give its timeout.
    async fn of_function() -> Self {
        let site = Self::new(1);
        site.put(0, "a");
        site.run_function().await;
        site
    }

    async fn run_function(&self) {
        let broker = self.broker(TableLink::to(&self.table), Position::TrimHorizon, Function);
        broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)).await.unwrap();
    }

    /// Lets a lease of the shard expire, and returns its expiry.
    pub(super) async fn crash(&self, shard: usize) -> Timestamp {
        self.take(shard, "dead").await;
        let expiry = self.table.now() + LEASE_DURATION;
        sleep(LEASE_DURATION + secs(1)).await;
        expiry
    }

    /// Edits a row as a wrong clock or an operator might.
    async fn set_expiry(&self, shard: usize, ahead: Duration) {
        let change = Change { expiry: Edit::Set(self.table.now() + ahead), ..Change::default() };
        self.table.update(&self.key(shard), &Condition::Always, &change).await.unwrap();
    }

    async fn lease(&self) -> (bool, Option<Timestamp>) {
        let row = self.survey().await.editable(&id(0)).unwrap();
        (row.owner.is_some(), row.expiry)
    }

    async fn seize_and_free(&self, force: Option<Duration>) {
        let seized = leases::seize(&self.context, &self.survey().await, &id(0), force).await;
        leases::free(&self.context, seized.unwrap().unwrap()).await.unwrap();
    }

    /// Does what `pause --wait` does, and returns whether it reported a left call.
    async fn pause_and_wait(&self) -> Result<bool, ToolError> {
        let mut has_waited = false;
        pause::pause(&self.context).await?;
        pause::wait_for_release(&self.context, secs(30), |_| has_waited = true).await?;
        Ok(has_waited)
    }
}

#[test]
fn no_edit_of_a_free_shard_touches_the_expiry() {
    let row = Row { parked: Some(["key".to_owned()].into()), ..Row::default() };
    let checkpoint = Some(("1".parse().unwrap(), None));
    for change in [
        edits::reposition(&row, &edits::Place::HORIZON, None, BTreeSet::new()),
        edits::pass(&row, checkpoint, None),
        edits::pass(&row, None, None),
        edits::unpark(&row, "key").unwrap(),
        edits::unpark_all(&row).unwrap(),
    ] {
        assert_eq!(change.expiry, Edit::Leave, "{change:?}");
    }
}

#[seeded::test]
async fn release_and_reset_keep_the_expiry_of_the_last_owner() {
    let site = Site::of_function().await;
    let expiry = site.crash(0).await;
    site.seize_and_free(None).await;
    assert_eq!(site.lease().await, (false, Some(expiry)));

    site.take(0, "stuck").await;
    let expiry = site.table.now() + LEASE_DURATION;
    site.seize_and_free(Some(Duration::ZERO)).await;
    assert_eq!(site.lease().await, (false, Some(expiry)));
    assert!(site.table.now() < expiry + secs(1), "the release waits only for the lease");

    site.reset(&[0], HORIZON).await.unwrap();
    assert_eq!(site.lease().await, (false, Some(expiry)));
}

#[seeded::test]
async fn pause_waits_beyond_its_limit_until_a_left_call_has_timed_out() {
    for is_released in [false, true] {
        let site = Site::of_function().await;
        assert!(!site.pause_and_wait().await.unwrap(), "a run that ends leaves no call");
        let expiry = site.crash(0).await;
        if is_released {
            site.seize_and_free(None).await;
        }
        assert!(site.pause_and_wait().await.unwrap());
        assert_eq!(site.table.now(), expiry + TIMEOUT + COLD_START);
        assert!(!site.pause_and_wait().await.unwrap());
    }
}

#[seeded::test]
async fn pause_waits_for_a_rust_handler_only_if_the_settings_name_a_function() {
    let mut site = Site::of_function().await;
    site.run(Position::TrimHorizon).await;
    let expiry = site.crash(0).await;
    assert!(!site.pause_and_wait().await.unwrap());

    site.context.target_timeout = Some(secs(60));
    assert!(site.pause_and_wait().await.unwrap());
    assert_eq!(site.table.now(), expiry + secs(60) + COLD_START);
}

#[seeded::test]
async fn resume_during_the_wait_fails_the_pause() {
    let site = Site::of_function().await;
    site.crash(0).await;
    let resume = async {
        sleep(TIMEOUT / 2).await;
        pause::resume(&site.context, false).await.unwrap();
    };
    assert_fails(tokio::join!(site.pause_and_wait(), resume).0, Exit::Refused, "has resumed");
}

#[seeded::test]
async fn reset_reopens_no_parent_during_a_left_call_of_its_child() {
    let site = Site::of_function().await;
    site.stream.split(&id(0));
    site.run_function().await;
    site.crash(1).await;
    assert_fails(site.reset(&[], HORIZON).await, Exit::Refused, "may be running");
    site.pause_and_wait().await.unwrap();
    site.reset(&[], HORIZON).await.unwrap();
}

#[seeded::test]
async fn reset_succeeds_after_one_pause_however_far_ahead_the_expiry_is() {
    for (ahead, is_awaited) in [(secs(110), true), (secs(150), false), (DAY, false)] {
        let site = Site::of_function().await;
        site.stream.split(&id(0));
        site.run_function().await;
        site.set_expiry(1, ahead).await;
        assert_eq!(site.pause_and_wait().await.unwrap(), is_awaited, "{ahead:?}");
        site.reset(&[], HORIZON).await.unwrap();
    }
}

#[seeded::test]
async fn wrong_expiry_hides_no_left_call_of_another_shard() {
    let site = Site::of_function().await;
    site.stream.split(&id(0));
    site.run_function().await;
    site.set_expiry(1, DAY).await;
    let expiry = site.crash(2).await;
    assert!(site.pause_and_wait().await.unwrap());
    assert_eq!(site.table.now(), expiry + TIMEOUT + COLD_START);
}

#[seeded::test]
async fn forced_release_caps_a_wrong_expiry() {
    let site = Site::of_function().await;
    site.take(0, "stuck").await;
    site.set_expiry(0, DAY).await;
    let capped = site.table.now() + LEASE_DURATION;
    site.seize_and_free(Some(Duration::ZERO)).await;
    assert_eq!(site.lease().await, (false, Some(capped)));

    // That owner may have left a call, which an ignored expiry would hide.
    assert!(site.pause_and_wait().await.unwrap());
    assert_eq!(site.table.now(), capped + TIMEOUT + COLD_START);
}

#[seeded::test]
async fn status_shows_no_fault_before_or_during_the_wait() {
    let site = Site::of_function().await;
    site.crash(0).await;
    site.seize_and_free(None).await;
    site.put(0, "b");
    let assert_state = async |state| {
        let shard = StreamStatus::of(&site.context, &site.survey().await).shards.remove(0);
        assert_eq!((shard.state, shard.attempts), (state, 0));
        assert_eq!(shard.expires_in_ms.is_some(), state == LeaseState::Held);
        let faults = (shard.failure(), &shard.pending, &shard.error);
        assert_matches!(faults, (None, None, None), "{shard:?}");
    };
    assert_state(LeaseState::Free).await;

    let began = Instant::now();
    let watch = async {
        sleep(TIMEOUT - secs(10)).await;
        assert_state(LeaseState::Held).await;
    };
    tokio::join!(site.run_function(), watch);
    assert!(began.elapsed() >= TIMEOUT + COLD_START - secs(1));
}
