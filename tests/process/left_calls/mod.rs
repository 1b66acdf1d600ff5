//! A handler function's call goes on without its caller, and must still not write last (§calls-never-overlap).
//!
//! Most of each case is a wait for a lease or a timeout, so the cases of a test run side by side.

mod attempts;
pub(crate) mod site;
mod stalls;
mod times;

use futures_util::future::join_all;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::wait::until;
use tokio::time::{sleep, sleep_until};

use self::site::{Site, Source};
use crate::processes::{lost_leases, millis, secs};

/// What could leave a call behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ConnectionReset,
    /// The run reaches its deadline.
    HandOver,
    /// The run must release its shard during the call.
    Signal,
    /// The lease table throttles until the run has lost its lease, which it then acquires again.
    Throttle,
    Crash,
}

impl Fault {
    /// The seconds of the slow call. It outlasts the time after which a reader that does not wait would call again.
    fn call(self) -> u64 {
        match self {
            Self::ConnectionReset | Self::HandOver => 5,
            Self::Signal | Self::Throttle | Self::Crash => 14,
        }
    }

    /// The seconds of the function's timeout. It has room for a busy machine, which delays a call's start.
    fn timeout(self) -> u64 {
        match self {
            // It must be under half of a run.
            Self::HandOver => 9,
            Self::Throttle | Self::Crash => 17,
            // These have no lease's expiry to wait for first.
            Self::ConnectionReset | Self::Signal => 25,
        }
    }
}

/// The first call that writes `a=1` is slow, and meets `fault`. With windows, only final calls write. Returns a
/// description of the calls if two overlapped, or the copy ends with `a=1`.
async fn play(site: Site, source: Source, fault: Fault, has_windows: bool) -> Option<String> {
    let mut reader = site.reader(secs(fault.timeout())).env("LEASEHOLD_MARGIN_MS", "1000");
    if has_windows {
        reader = reader.env("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "1");
    }
    let first = reader.clone().spawn().await;
    let length = if fault == Fault::HandOver { secs(20) } else { secs(900) };
    let deadline = site.begin_run(&first, "first", length).await;

    if fault == Fault::HandOver {
        // A call that started now would outlast the run.
        sleep_until(deadline - secs(3)).await;
    }
    // A window ends with the first record of a later one. A table's stream gives the times in whole seconds.
    let pause = if has_windows { secs(2) } else { millis(0) };
    site.put("a", 1).await;
    if has_windows {
        sleep(pause).await;
        site.put("a", 2).await;
    }
    if fault != Fault::HandOver {
        until("the slow call", async || !site.calls().is_empty()).await;
    }

    match fault {
        Fault::ConnectionReset => {
            site.lambda_proxy.outage(true);
            sleep(millis(500)).await;
            site.lambda_proxy.outage(false);
        }
        Fault::HandOver => {}
        Fault::Signal => first.terminate(),
        Fault::Throttle => {
            let rule = Rule::on("UpdateItem").answer(Error::throttled_dynamo());
            let throttle = site.world.dynamo_proxy.rule(rule);
            until("the lease's loss", async || lost_leases(&first.output()) > 0).await;
            throttle.remove();
        }
        Fault::Crash => first.kill(),
    }
    sleep(pause).await;
    site.put("a", if has_windows { 3 } else { 2 }).await;

    let newest = until(format!("a=2 after {fault:?} on {source:?}"), async || site.has_sent(2));
    match fault {
        Fault::ConnectionReset | Fault::Throttle => site.with_successor(&first, newest).await,
        Fault::HandOver | Fault::Signal | Fault::Crash => {
            site.with_successor(&reader.spawn().await, newest).await;
        }
    }

    let calls = site.calls();
    let is_serial = calls.windows(2).all(|pair| pair[0].ends <= pair[1].began);
    let last_write = calls.iter().max_by_key(|call| call.ends).and_then(|call| call.values.last());
    let is_right = is_serial && last_write >= Some(&2);
    let case = format!("{fault:?} on {source:?}, windows: {has_windows}");
    (!is_right).then(|| format!("{case}: ends with {last_write:?} after {calls:.1?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn old_call_never_writes_last() {
    use Fault::{ConnectionReset, Crash, HandOver, Signal, Throttle};

    let mut cases = Vec::new();
    for source in [Source::Kinesis, Source::Table] {
        let of_batches = [ConnectionReset, HandOver, Signal, Throttle, Crash].map(|it| (it, false));
        for (fault, has_windows) in of_batches.into_iter().chain([(Throttle, true), (Crash, true)])
        {
            // All sites start before any reader, whose first calls would otherwise time out.
            let duration = move |call| secs(if call == 0 { fault.call() } else { 0 });
            let site = Site::start(source, duration).await;
            cases.push(play(site, source, fault, has_windows));
        }
    }
    let wrong = Vec::from_iter(join_all(cases).await.into_iter().flatten());
    assert!(wrong.is_empty(), "{wrong:#?}");
}
