//! The fault proxy, which sits in front of a service and injects faults according to rules.
//!
//! Bodies are forwarded as bytes, so the proxy is cheap enough for every test. It parses a request
//! only for a matcher, a change or the log, and a reply only to change it or to learn which shard
//! its iterator belongs to.
//!
//! | Module | Contents |
//! |---|---|
//! | `rule` | matchers and faults |
//! | `schedule` | which matching calls a rule applies to |
//! | `request` | a request's operation and shard |
//! | `iterators` | which shard an iterator belongs to |
//! | `journal` | counts and the log |
//! | `forward` | applying rules and forwarding |
//! | `error` | AWS's errors on the wire |

mod error;
mod forward;
mod iterators;
mod journal;
mod request;
mod rule;
mod schedule;

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::service::service_fn;

pub use error::Error;
pub use journal::Call;
pub use rule::{Gate, Rule};

use crate::server::Server;
use forward::Path;
use rule::Active;

/// An HTTP/1.1 reverse proxy on loopback that applies [`Rule`]s to AWS calls.
///
/// Rules are tried in the order in which they were added. The first that matches and is due
/// applies. Dropping the proxy closes its connections.
#[derive(Debug)]
pub struct FaultProxy {
    server: Server,
    path: Arc<Path>,
}

impl FaultProxy {
    /// Starts a proxy on a free port, in front of `upstream` (`http://127.0.0.1:port`).
    ///
    /// # Panics
    /// If `upstream` is not such an address.
    pub async fn start(upstream: &str) -> Self {
        Self::start_on(upstream, None).await
    }

    /// Starts a proxy on the given port.
    ///
    /// # Panics
    /// If the port is taken, or `upstream` is not an address.
    pub async fn start_on(upstream: &str, port: Option<u16>) -> Self {
        let path = Arc::new(Path::to(upstream));
        let serving = Arc::clone(&path);
        let service = service_fn(move |request| Arc::clone(&serving).serve(request));
        Self { server: Server::start(port, service).await, path }
    }

    /// `http://127.0.0.1:port`.
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Appends a rule. It applies until it is removed through its handle.
    pub fn rule(&self, rule: Rule) -> RuleHandle {
        if rule.by_shard() {
            self.path.learn();
        }
        let active = Arc::new(Active::new(rule));
        let added = Arc::clone(&active);
        self.path.change_rules(|rules| rules.push(added));
        RuleHandle { path: Arc::clone(&self.path), active }
    }

    /// Removes all rules.
    pub fn clear(&self) {
        self.path.change_rules(Vec::clear);
    }

    /// While on, drops every call without a reply, including calls in flight.
    pub fn outage(&self, on: bool) {
        self.path.outage.send_replace(on);
    }

    /// Makes the open connections hang without closing them, as when a NAT has forgotten the
    /// connections of a frozen host.
    pub fn silence(&self) {
        self.server.silence();
    }

    /// The number of calls of `operation` received, whatever their outcome.
    pub fn count(&self, operation: &str) -> u64 {
        self.path.journal.count(operation)
    }

    /// The number of calls received, by operation.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.path.journal.counts()
    }

    /// Resets the counts.
    pub fn reset_counts(&self) {
        self.path.journal.reset();
    }

    /// Waits until at least `n` calls of one operation have arrived.
    pub async fn reached(&self, operation: &str, n: u64) {
        self.path.journal.until(|| self.count(operation) >= n).await;
    }

    /// Turns the call log on or off. Logging parses every body, so leave it off in benchmarks.
    pub fn record(&self, on: bool) {
        if on {
            self.path.learn();
        }
        self.path.journal.record(on);
    }

    /// The calls recorded so far, in the order of their arrival.
    pub fn log(&self) -> Vec<Call> {
        self.path.journal.log()
    }

    /// Returns the calls recorded so far and empties the log.
    pub fn take_log(&self) -> Vec<Call> {
        self.path.journal.take()
    }
}

/// A rule that a proxy applies. Dropping the handle leaves the rule in place.
#[derive(Clone, Debug)]
pub struct RuleHandle {
    path: Arc<Path>,
    active: Arc<Active>,
}

impl RuleHandle {
    /// Removes the rule. Calls that it is holding stay held.
    pub fn remove(&self) {
        self.path.change_rules(|rules| rules.retain(|rule| !Arc::ptr_eq(rule, &self.active)));
    }

    /// The number of calls that the rule was applied to.
    pub fn hits(&self) -> u64 {
        self.active.hits()
    }

    /// Waits until the rule has been applied to at least `n` calls.
    pub async fn hit(&self, n: u64) {
        self.path.journal.until(|| self.hits() >= n).await;
    }
}
