//! Tries the addresses of a name in turn, without waiting for one that is silent to time out (RFC 8305).
//!
//! hyper-util races only the two address families, and divides its timeout among the addresses of each. A call to the
//! lease table would have ended before the second one is tried.

use std::future::{Ready, ready};
use std::io;
use std::iter::{Once, once};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use aws_smithy_runtime_api::box_error::BoxError;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Uri;
use hyper_util::client::legacy::connect::dns::Name;
use tokio::net::lookup_host;
use tokio::time::sleep;
use tower::Service;

/// How long an address may take to accept a connection before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);

/// The addresses of the host of `uri`. Their port is 0, which stands for that of `uri`.
pub(super) async fn resolve(uri: &Uri) -> Result<Vec<SocketAddr>, BoxError> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let found = lookup_host((host, 0)).await;
    let found =
        found.map_err(|error| io::Error::new(error.kind(), format!("dns error: {error}")))?;
    Ok(alternating_families(found.collect()))
}

/// Alternates IPv6 and IPv4, because a network often drops all of one of them.
fn alternating_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let preferred = addresses.first().map(SocketAddr::is_ipv6);
    let (mut all, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| Some(address.is_ipv6()) == preferred);
    for (index, address) in others.into_iter().enumerate() {
        all.insert((2 * index + 1).min(all.len()), address);
    }
    all
}

/// One address to try. As a resolver, it gives that address for any name.
#[derive(Clone)]
pub(super) struct Candidate {
    address: SocketAddr,
    is_accepted: Arc<AtomicBool>,
    /// Shared by all addresses of the name.
    is_any_accepted: Arc<AtomicBool>,
}

impl Candidate {
    /// Records that the TCP connection is established.
    pub(super) fn note_accepted(&self) {
        self.is_accepted.store(true, Ordering::Relaxed);
        self.is_any_accepted.store(true, Ordering::Relaxed);
    }
}

impl Service<Name> for Candidate {
    type Response = Once<SocketAddr>;
    type Error = !;
    type Future = Ready<Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(once(self.address)))
    }
}

/// The first connection that `open` completes, or else the first error. An error of an address that accepted comes
/// before any other: `localhost` often refuses on IPv6, which would hide a bad certificate or a proxy's answer on IPv4.
///
/// Once an address has accepted, the next one waits for a quarter of the time `limit`: a second TLS handshake would
/// take CPU from the first.
pub(super) async fn first_to_open<T, F: Future<Output = Result<T, BoxError>>>(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    open: impl Fn(Candidate) -> F,
) -> Result<T, BoxError> {
    let is_any_accepted = Arc::new(AtomicBool::new(false));
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;
    let mut first_answer = None;
    loop {
        if let Some(address) = addresses.next() {
            let is_accepted = Arc::new(AtomicBool::new(false));
            let opening = open(Candidate {
                address,
                is_accepted: is_accepted.clone(),
                is_any_accepted: is_any_accepted.clone(),
            });
            attempts.push(async move { (opening.await, is_accepted.load(Ordering::Relaxed)) });
        }
        let head_start = async {
            sleep(HEAD_START).await;
            if is_any_accepted.swap(false, Ordering::Relaxed) {
                sleep((limit / 4).saturating_sub(HEAD_START)).await;
            }
        };
        tokio::select! {
            biased;
            result = attempts.next() => match result {
                Some((Ok(opened), _)) => return Ok(opened),
                Some((Err(error), true)) => _ = first_answer.get_or_insert(error),
                Some((Err(error), false)) => _ = first_error.get_or_insert(error),
                None => {
                    let error = first_answer.or(first_error);
                    return Err(error.unwrap_or_else(|| "the name has no address".into()));
                }
            },
            () = head_start, if addresses.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[derive(Clone, Copy)]
    enum Host {
        Answers,
        Refuses,
        Silent,
        AcceptsOnly,
        AnswersWithError,
        Slow,
    }

    /// The index of the host that is connected to, and after how many milliseconds.
    async fn connect(hosts: &[Host]) -> (Option<u16>, u128) {
        let began = Instant::now();
        (open_any(hosts).await.ok(), began.elapsed().as_millis())
    }

    async fn open_any(hosts: &[Host]) -> Result<u16, BoxError> {
        let addresses = (0..hosts.len() as u16).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let open = |candidate: Candidate| async move {
            let index = candidate.address.port();
            match hosts[usize::from(index)] {
                Host::Answers => {}
                Host::Refuses => return Err(format!("{index} refused").into()),
                Host::AnswersWithError => {
                    candidate.note_accepted();
                    return Err(format!("{index} answered").into());
                }
                Host::Silent => std::future::pending().await,
                Host::AcceptsOnly => {
                    candidate.note_accepted();
                    std::future::pending().await
                }
                Host::Slow => sleep(Duration::from_millis(1_200)).await,
            }
            Ok(index)
        };
        first_to_open(addresses, Duration::from_secs(2), open).await
    }

    #[seeded::test]
    async fn an_answer_is_reported_rather_than_a_refusal() {
        use Host::*;
        let error = async |hosts: &[Host]| open_any(hosts).await.unwrap_err().to_string();
        assert_eq!(error(&[Refuses, AnswersWithError]).await, "1 answered");
        assert_eq!(error(&[AnswersWithError, Refuses, AnswersWithError]).await, "0 answered");
        assert_eq!(error(&[Refuses, Refuses]).await, "0 refused");
    }

    #[seeded::test]
    async fn the_next_address_is_tried_beside_a_silent_one() {
        use Host::*;
        assert_eq!(connect(&[Answers, Answers]).await, (Some(0), 0));
        assert_eq!(connect(&[Refuses, Answers]).await, (Some(1), 0));
        assert_eq!(connect(&[Silent, Silent, Answers]).await, (Some(2), 500));
        assert_eq!(connect(&[AcceptsOnly, Answers]).await, (Some(1), 500));
        assert_eq!(connect(&[Slow, Silent, Refuses]).await, (Some(0), 1_200));
        assert_eq!(connect(&[Refuses, Refuses]).await, (None, 0));
        assert_eq!(connect(&[]).await, (None, 0));
    }

    #[test]
    fn address_families_alternate() {
        let parse = |list: &str| list.split(' ').map(|it| it.parse().unwrap()).collect::<Vec<_>>();
        let found = parse("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4 127.0.0.1:5");
        assert_eq!(
            alternating_families(found),
            parse("[::1]:1 127.0.0.1:4 [::1]:2 127.0.0.1:5 [::1]:3")
        );
    }
}
