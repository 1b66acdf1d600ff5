//! The connections to one host, and the calls that wait for one.
//!
//! A connection has as many slots as it can carry requests at once. Waiting calls are served in order, by a
//! freed slot or by a new connection, whichever comes first. Handshakes run in their own tasks, so a call that
//! times out does not waste one. Each of these tasks goes on to drive the connection that it opened.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::Uri;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::connect::{Dialer, Sender};
use super::error::{ConnectError, SendError};
use super::policy::{AbandonedCall, Distrust, MAX_IDLE, PoolDemand, STALL, Traffic, fails_waiter};
use super::route::ProxyRoute;
use crate::time::{Moment, SharedClock};
use crate::util::sync::lock;

pub(super) struct HostPool {
    origin: Uri,
    /// `None` without a proxy.
    route: Option<ProxyRoute>,
    runtime: Handle,
    traffic: Traffic,
    dialer: Arc<Dialer>,
    clock: SharedClock,
    /// Never drop a [`Slot`] or spawn a task under this lock: both may take it again.
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    /// The connections that take new calls. One that is removed closes when its last call ends.
    connections: Vec<PooledConnection>,
    /// The id of each future connection, and when its handshake began.
    handshakes: Vec<(u64, Moment)>,
    waiters: VecDeque<WaitingCall>,
    next_id: u64,
    /// The stream limit of the latest connection.
    stream_limit: Option<usize>,
    /// When the first call of the latest series of stalled calls was sent.
    stalled_at: Option<Moment>,
}

struct PooledConnection {
    id: u64,
    /// `None` while a call has the only handle of an HTTP/1.1 connection.
    sender: Option<Sender>,
    stream_limit: usize,
    in_use: usize,
    has_answered: bool,
    opened_at: Moment,
    /// The time of the last response, or of the handshake.
    answered_at: Moment,
}

struct WaitingCall {
    since: Moment,
    connect_timeout: Duration,
    reply: oneshot::Sender<Result<Slot, ConnectError>>,
}

/// Where a call joins the queue.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    New,
    /// It has had its turn once, and goes first.
    Resend,
}

impl HostPool {
    pub(super) fn new(
        origin: Uri,
        runtime: Handle,
        traffic: Traffic,
        dialer: Arc<Dialer>,
        clock: SharedClock,
    ) -> Arc<Self> {
        let route = dialer.route(&origin);
        Arc::new(Self { origin, route, runtime, traffic, dialer, clock, state: Mutex::default() })
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.origin.host()
    }

    pub(super) fn route(&self) -> Option<&ProxyRoute> {
        self.route.as_ref()
    }

    pub(super) fn serves(&self, uri: &Uri, runtime: &Handle, traffic: Traffic) -> bool {
        self.runtime.id() == runtime.id()
            && self.traffic == traffic
            && self.origin.authority() == uri.authority()
            && self.origin.scheme() == uri.scheme()
    }

    pub(super) fn has_connections(&self) -> bool {
        !lock(&self.state).connections.is_empty()
    }

    /// Closes the unused connections that have been silent for longer than `limit`.
    #[cfg(feature = "otel")]
    pub(super) fn close_idle(&self, limit: Duration) {
        let now = self.now();
        lock(&self.state)
            .connections
            .retain(|it| it.in_use > 0 || it.answered_at.until(&now) <= limit);
    }

    /// Waits for a slot on a connection.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        connect_timeout: Duration,
        priority: Priority,
    ) -> Result<Slot, ConnectError> {
        let now = self.now();
        let slot = {
            let mut state = lock(&self.state);
            if state.waiters.is_empty()
                && let Some(slot) = state.take_slot(self, &now)
            {
                return Ok(slot);
            }
            let (reply, slot) = oneshot::channel();
            let waiter = WaitingCall { since: now, connect_timeout, reply };
            match priority {
                Priority::New => state.waiters.push_back(waiter),
                Priority::Resend => state.waiters.push_front(waiter),
            }
            slot
        };
        self.serve_waiters();
        slot.await.unwrap_or_else(|closed| Err(ConnectError::Failed(Arc::new(closed))))
    }

    fn now(&self) -> Moment {
        Moment::now(&*self.clock)
    }

    /// Gives free slots to waiting calls, and opens connections for the rest.
    fn serve_waiters(self: &Arc<Self>) {
        let now = self.now();
        loop {
            let mut state = lock(&self.state);
            let Some(waiter) = state.waiters.pop_front() else { return };
            if waiter.reply.is_closed() {
                continue;
            }
            if let Some(slot) = state.take_slot(self, &now) {
                drop(state);
                // If the call has just been dropped, so is the slot, which frees it again.
                let _ = waiter.reply.send(Ok(slot));
                continue;
            }
            let connect_timeout = waiter.connect_timeout;
            state.waiters.push_front(waiter);
            let ids = state.begin_handshakes(now);
            drop(state);
            for id in ids {
                let task = ConnectionTask(ConnectionRef { host: Arc::downgrade(self), id });
                self.runtime.spawn(task.run(now, connect_timeout, Span::current()));
            }
            return;
        }
    }

    fn connected(self: &Arc<Self>, id: u64, sender: Sender, stream_limit: usize) {
        let now = self.now();
        let stream_limit = self.traffic.stream_limit(stream_limit);
        let mut state = lock(&self.state);
        state.remove(id);
        state.stream_limit = Some(stream_limit);
        state.connections.push(PooledConnection {
            id,
            sender: Some(sender),
            stream_limit,
            in_use: 0,
            has_answered: false,
            opened_at: now,
            answered_at: now,
        });
        drop(state);
        self.serve_waiters();
    }

    fn failed_to_connect(self: &Arc<Self>, id: u64, began: Moment, error: &ConnectError) {
        let now = self.now();
        let mut state = lock(&self.state);
        state.remove(id);
        let waiters = std::mem::take(&mut state.waiters).into_iter();
        for (place, waiter) in waiters.filter(|waiter| !waiter.reply.is_closed()).enumerate() {
            let waited = waiter.since.until(&now);
            let took = began.until(&now);
            if fails_waiter(place == 0, waited, took, waiter.connect_timeout) {
                let _ = waiter.reply.send(Err(error.clone()));
            } else {
                state.waiters.push_back(waiter);
            }
        }
        drop(state);
        self.serve_waiters();
    }
}

impl PoolState {
    fn connection(&mut self, id: u64) -> Option<&mut PooledConnection> {
        self.connections.iter_mut().find(|connection| connection.id == id)
    }

    fn remove(&mut self, id: u64) {
        self.connections.retain(|connection| connection.id != id);
        self.handshakes.retain(|handshake| handshake.0 != id);
    }

    /// Takes a slot on the oldest connection that has one, so that surplus connections go idle and expire.
    fn take_slot(&mut self, host: &Arc<HostPool>, now: &Moment) -> Option<Slot> {
        let has_room = |connection: &PooledConnection| connection.in_use < connection.stream_limit;
        self.connections.retain(|it| !has_room(it) || it.answered_at.until(now) <= MAX_IDLE);
        let connection = self.connections.iter_mut().find(|connection| has_room(connection))?;
        let sender = connection.sender.as_ref()?.share().or_else(|| connection.sender.take());
        connection.in_use += 1;
        Some(Slot {
            host: host.clone(),
            id: connection.id,
            sender,
            is_reused: connection.has_answered,
            usage: SlotUsage::Clean,
        })
    }

    /// Registers the handshakes that the waiting calls need, and returns their ids.
    fn begin_handshakes(&mut self, now: Moment) -> std::ops::Range<u64> {
        if self.demand(&now).handshakes_to_start() > 0 {
            self.waiters.retain(|waiter| !waiter.reply.is_closed());
        }
        let first = self.next_id;
        for _ in 0..self.demand(&now).handshakes_to_start() {
            self.handshakes.push((self.next_id, now));
            self.next_id += 1;
        }
        first..self.next_id
    }

    fn demand(&self, now: &Moment) -> PoolDemand {
        let stalled = self.handshakes.iter().filter(|(_, began)| began.until(now) >= STALL);
        PoolDemand {
            waiting: self.waiters.len(),
            connections: self.connections.len(),
            handshakes: self.handshakes.len(),
            stalled_handshakes: stalled.count(),
            stream_limit: self.stream_limit,
        }
    }

    /// Handles a call that was dropped after it had waited on connection `id` from `since` to `now`.
    fn abandoned(&mut self, id: u64, since: Moment, now: Moment) {
        let mut starts = self.stalled_at.into_iter().chain([since]);
        let silent_since = starts.find(|start| self.is_silent_since(start));
        let call = AbandonedCall {
            waited: since.until(&now),
            connection_answered: self.connection(id).is_some_and(|it| it.answered_after(&since)),
            pool_silence: silent_since.map(|start| start.until(&now)),
        };
        match call.distrust() {
            Distrust::Nothing => return,
            Distrust::Connection => {}
            Distrust::SilentPool => {
                self.connections.retain(|it| !silent_since.is_some_and(|at| it.was_open_at(&at)));
            }
        }
        self.remove(id);
        self.stalled_at = silent_since;
    }

    /// Whether there are connections that were open at `start`, and none of them has answered since.
    fn is_silent_since(&self, start: &Moment) -> bool {
        let mut older = self.connections.iter().filter(|it| it.was_open_at(start)).peekable();
        older.peek().is_some() && !older.any(|connection| connection.answered_after(start))
    }
}

impl PooledConnection {
    fn was_open_at(&self, moment: &Moment) -> bool {
        self.opened_at.monotonic() <= moment.monotonic()
    }

    fn answered_after(&self, moment: &Moment) -> bool {
        self.answered_at.monotonic() > moment.monotonic()
    }
}

/// Names a connection without keeping it or its pool alive.
#[derive(Clone)]
pub(super) struct ConnectionRef {
    host: Weak<HostPool>,
    id: u64,
}

impl ConnectionRef {
    /// Stops giving the connection to new calls. Those in progress continue.
    pub(super) fn retire(&self) {
        if let Some(host) = self.host.upgrade() {
            lock(&host.state).remove(self.id);
        }
    }

    fn set_stream_limit(&self, limit: usize) {
        let Some(host) = self.host.upgrade() else { return };
        if let Some(connection) = lock(&host.state).connection(self.id) {
            connection.stream_limit = host.traffic.stream_limit(limit);
        }
        if limit == 0 {
            self.retire();
        }
        host.serve_waiters();
    }
}

/// Opens a connection and drives it. However the task ends, the connection leaves the pool.
struct ConnectionTask(ConnectionRef);

impl ConnectionTask {
    async fn run(self, began: Moment, connect_timeout: Duration, span: Span) {
        let Some(host) = self.0.host.upgrade() else { return };
        let connecting = host.dialer.connect(&host.origin, host.traffic, connect_timeout);
        let connected = connecting.instrument(span).await;
        let (sender, driver) = match connected {
            Ok(connection) => connection,
            Err(error) => return host.failed_to_connect(self.0.id, began, &error),
        };
        host.connected(self.0.id, sender, driver.stream_limit());
        // Dropping the client must drop the pool, which closes its connections.
        drop(host);
        if let Err(error) = driver.run(|limit| self.0.set_stream_limit(limit)).await {
            tracing::debug!(%error, "connection closed with an error");
        }
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.0.retire();
    }
}

/// The right to one request on a connection. Dropping it frees the slot.
pub(super) struct Slot {
    host: Arc<HostPool>,
    id: u64,
    /// `None` only while the slot is being dropped.
    sender: Option<Sender>,
    is_reused: bool,
    usage: SlotUsage,
}

#[derive(Clone, Copy)]
enum SlotUsage {
    /// Unused, or the response is complete.
    Clean,
    /// Waiting for the response or its body since this moment.
    Waiting(Moment),
    Failed,
}

impl Slot {
    /// Starts the call. Fails if the connection takes no more requests.
    pub(super) async fn begin(&mut self) -> Result<&mut Sender, SendError> {
        self.usage = SlotUsage::Waiting(self.host.now());
        let released = || SendError::Closed("the slot was released".into());
        let sender = self.sender.as_mut().ok_or_else(released)?;
        sender.ready().await?;
        Ok(sender)
    }

    /// Records that the response headers have arrived.
    pub(super) fn answered(&mut self) {
        let now = self.host.now();
        self.usage = SlotUsage::Waiting(now);
        if let Some(connection) = lock(&self.host.state).connection(self.id) {
            connection.has_answered = true;
            connection.answered_at = now;
        }
    }

    /// Records that a part of the body has arrived. That is all that shows an event stream's connection to be alive.
    pub(super) fn received(&mut self) {
        if self.host.traffic == Traffic::EventStreams {
            self.answered();
        }
    }

    /// Records that the response body has ended.
    pub(super) fn finished(&mut self) {
        self.usage = SlotUsage::Clean;
    }

    /// Records that the request or its response has failed.
    pub(super) fn failed(&mut self) {
        self.usage = SlotUsage::Failed;
    }

    /// Whether the connection has answered an earlier call.
    pub(super) fn is_reused(&self) -> bool {
        self.is_reused
    }

    pub(super) fn is_proxied(&self) -> bool {
        self.host.route.is_some()
    }

    pub(super) fn connection(&self) -> ConnectionRef {
        ConnectionRef { host: Arc::downgrade(&self.host), id: self.id }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = lock(&self.host.state);
        if let SlotUsage::Waiting(since) = self.usage {
            state.abandoned(self.id, since, self.host.now());
        }
        if let Some(connection) = state.connection(self.id) {
            connection.in_use -= 1;
            // HTTP/1.1 cannot cancel a request, so its connection survives only a complete exchange.
            if connection.sender.is_none() {
                match self.usage {
                    SlotUsage::Clean => connection.sender = self.sender.take(),
                    SlotUsage::Waiting(_) | SlotUsage::Failed => state.remove(self.id),
                }
            }
        }
        let has_waiters = !state.waiters.is_empty();
        drop(state);
        if has_waiters {
            self.host.serve_waiters();
        }
    }
}
