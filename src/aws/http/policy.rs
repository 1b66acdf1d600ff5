//! The pool's decisions: when to open a connection, and when to stop trusting one.

use std::time::Duration;

use http::Request;

use super::http2::{FULL_WINDOWS, Windows};

/// A connection that has received no response for this long takes no new calls. A run calls every 3 s, so the
/// process was frozen or idle, and a NAT gateway or the server may have silently dropped the connection.
pub(super) const MAX_IDLE: Duration = Duration::from_secs(20);

/// A call or handshake without progress for this long is stalled. The shortest call timeout is 1 s.
pub(super) const STALL: Duration = Duration::from_millis(900);

/// Connections that all stay silent for this long while calls stall are presumed dead. It takes two lease calls
/// in a row to get there.
const DEAD_POOL: Duration = STALL.saturating_mul(2);

/// The most concurrent handshakes per host. A handshake costs as much CPU as several calls.
pub(super) const MAX_HANDSHAKES: usize = 4;

/// From this many connections on, a pool grows by one at a time. A queue in front of so many usually means that
/// the process is short of CPU, which more handshakes make worse.
const LARGE_POOL: usize = 32;

/// How long the network may take none of a request that [`MustNotArriveLate`], before the kernel ends its connection.
///
/// Closing the socket would not do: an ordinary request fits into the kernel's buffer, and the kernel goes on sending it
/// for minutes, even after the process has died. The request could then arrive after its retry, and write last
/// (§calls-never-overlap). The retry's wait allows 10 s for a late start, and a stall takes about half of that.
///
/// A network failure of about 3 s is enough, because the kernel doubles its wait before each retransmission.
///
/// A long call, or a slow or frozen process, leaves the kernel nothing to send, so it is no stall. But the kernel also
/// ends a call after one unanswered keep-alive probe, when the next probe is due 75 s later.
const LONGEST_STALL: Duration = Duration::from_secs(5);

/// Marks an `Invoke` that its caller retries after a lost reply. It gets a connection that ends at a stall.
#[derive(Clone)]
#[cfg_attr(not(feature = "lambda-target"), allow(dead_code, reason = "no function is invoked"))]
pub(crate) struct MustNotArriveLate;

/// The requests that a pool carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    /// Their responses are read at once.
    Calls,
    /// Their responses last for minutes, and are read at the pace of a handler.
    EventStreams,
    /// Lambda's `Invoke`. Any number of large responses may stay unread until there is memory for them.
    Invocations {
        /// Whether they [`MustNotArriveLate`].
        ends_at_stall: bool,
    },
}

impl Traffic {
    pub(super) fn of<Body>(request: &Request<Body>) -> Self {
        match request.headers().get("x-amz-target") {
            Some(target) if target.as_bytes().ends_with(b".SubscribeToShard") => Self::EventStreams,
            None if request.uri().path().ends_with("/invocations") => Self::Invocations {
                ends_at_stall: request.extensions().get::<MustNotArriveLate>().is_some(),
            },
            _ => Self::Calls,
        }
    }

    pub(super) fn windows(self) -> Windows {
        match self {
            Self::Calls | Self::EventStreams => Windows::SHARED,
            Self::Invocations { .. } => Windows::INDEPENDENT,
        }
    }

    /// The socket's `TCP_USER_TIMEOUT`. `None` leaves the system's default, which is about 15 minutes.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has this option"))]
    pub(super) fn longest_stall(self) -> Option<Duration> {
        matches!(self, Self::Invocations { ends_at_stall: true }).then_some(LONGEST_STALL)
    }

    /// How many requests to put on a connection on which the server allows so many.
    pub(super) fn stream_limit(self, allowed: usize) -> usize {
        match self {
            Self::Calls | Self::Invocations { .. } => allowed,
            Self::EventStreams => allowed.min(FULL_WINDOWS as usize),
        }
    }
}

/// A snapshot of one host's pool in which no connection has a free slot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PoolDemand {
    /// Calls without a slot.
    pub(super) waiting: usize,
    pub(super) connections: usize,
    /// Handshakes in progress, including stalled ones.
    pub(super) handshakes: usize,
    pub(super) stalled_handshakes: usize,
    /// The stream limit of the host's latest connection, if there has been one.
    pub(super) stream_limit: Option<usize>,
}

impl PoolDemand {
    /// How many more handshakes to start now.
    pub(super) fn handshakes_to_start(&self) -> usize {
        // The first connection may turn out to have room for every call.
        let needed = self.waiting.div_ceil(self.stream_limit.unwrap_or(usize::MAX).max(1));
        let pace = if self.connections < LARGE_POOL { MAX_HANDSHAKES } else { 1 };
        let promising = self.handshakes - self.stalled_handshakes;
        let allowed = MAX_HANDSHAKES.saturating_sub(self.handshakes);
        needed.min(pace).saturating_sub(promising).min(allowed)
    }
}

/// Whether a failed handshake fails a waiting call.
///
/// Each failure takes one call with it: the first in the queue, if that was already waiting when the handshake
/// began. The others may still get a connection. But if the host is unreachable, they must not wait for one
/// connect timeout each, so a failure also ends every call that has waited for its own connect timeout.
pub(super) fn fails_waiter(
    is_first: bool,
    waited: Duration,
    handshake_took: Duration,
    connect_timeout: Duration,
) -> bool {
    (is_first && waited >= handshake_took) || waited >= connect_timeout
}

/// A call that was dropped before its response was complete, usually by a timeout.
#[derive(Clone, Copy, Debug)]
pub(super) struct AbandonedCall {
    /// The time since the request was sent or, if they came, since the response headers.
    pub(super) waited: Duration,
    /// Whether its connection answered another call in that time.
    pub(super) connection_answered: bool,
    /// The time since the first stalled call was sent, if no connection that was open then has answered since.
    pub(super) pool_silence: Option<Duration>,
}

/// Which connections an abandoned call makes suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Distrust {
    Nothing,
    Connection,
    /// All that were open when the pool fell silent. If the network has dropped them, finding that out would
    /// otherwise cost one timeout each.
    SilentPool,
}

impl AbandonedCall {
    pub(super) fn distrust(&self) -> Distrust {
        if self.waited < STALL || self.connection_answered {
            Distrust::Nothing
        } else if self.pool_silence.is_some_and(|silence| silence >= DEAD_POOL) {
            Distrust::SilentPool
        } else {
            Distrust::Connection
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_follow_demand_up_to_the_limit() {
        // Waiting calls, connections, handshakes, stalled handshakes, stream limit, handshakes to start.
        for (waiting, connections, handshakes, stalled_handshakes, stream_limit, expected) in [
            (0, 0, 0, 0, None, 0),
            (300, 0, 0, 0, None, 1),
            (300, 0, 1, 0, None, 0),
            (300, 1, 0, 0, Some(1), 4),
            (300, 1, 3, 0, Some(1), 1),
            (300, 1, 0, 0, Some(128), 3),
            (6, 1, 1, 0, Some(5), 1),
            (5, 1, 1, 0, Some(5), 0),
            (1, 1, 0, 0, Some(0), 1),
            (300, LARGE_POOL, 0, 0, Some(1), 1),
            (300, LARGE_POOL, 2, 0, Some(1), 0),
            (1, 0, 1, 1, None, 1),
            (300, 0, 4, 4, Some(1), 0),
        ] {
            let demand =
                PoolDemand { waiting, connections, handshakes, stalled_handshakes, stream_limit };
            assert_eq!(demand.handshakes_to_start(), expected, "{demand:?}");
        }
    }

    #[test]
    fn a_failed_handshake_fails_the_first_call_and_those_that_are_overdue() {
        let ms = Duration::from_millis;
        let fails = |is_first, waited| fails_waiter(is_first, ms(waited), ms(10), ms(2_000));
        assert!(fails(true, 10) && fails(false, 2_000));
        assert!(!fails(true, 9) && !fails(false, 1_999));
    }

    #[test]
    fn an_abandoned_call_makes_other_connections_suspect_only_if_all_are_silent() {
        for (waited, connection_answered, pool_silence, expected) in [
            (STALL / 2, false, Some(DEAD_POOL), Distrust::Nothing),
            (MAX_IDLE, true, None, Distrust::Nothing),
            (MAX_IDLE, false, None, Distrust::Connection),
            (STALL, false, Some(STALL), Distrust::Connection),
            (STALL, false, Some(DEAD_POOL), Distrust::SilentPool),
        ] {
            let call = AbandonedCall { waited, connection_answered, pool_silence };
            assert_eq!(call.distrust(), expected, "{call:?}");
        }
    }
}
