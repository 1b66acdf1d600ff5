//! Records which proxy a call went through, so that its failure can name it. The SDK's errors do not even carry the host.

use std::cell::RefCell;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::ConnectorError;
use http::Uri;

/// A reply with one of these headers is a service's own.
const REQUEST_IDS: [&str; 2] = ["x-amzn-requestid", "x-amz-request-id"];

thread_local! {
    /// The route of the call that last ended on this thread.
    static LAST_ENDED: RefCell<Option<ProxyRoute>> = const { RefCell::new(None) };
}

/// A sentence that names a host and its proxy, without credentials.
#[derive(Clone, Debug)]
pub(in crate::aws) struct ProxyRoute(Arc<str>);

impl ProxyRoute {
    pub(super) fn new(origin: &Uri, proxy: &Uri) -> Self {
        let host = origin.host().unwrap_or_default().trim_matches(['[', ']']);
        // Not the whole authority: it keeps the end of a password that contains an `@`.
        let name = proxy.host().unwrap_or_default();
        let port = proxy.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
        let advice =
            if is_loopback(host) { format!(": add {host} to NO_PROXY") } else { String::new() };
        Self(format!("calls to {host} go through the proxy {name}{port}{advice}").into())
    }

    /// The route of a response that a proxy may have made up.
    pub(in crate::aws) fn of_response(response: &HttpResponse) -> Option<&Self> {
        let is_from_aws = REQUEST_IDS.iter().any(|name| response.headers().contains_key(*name));
        if is_from_aws { None } else { response.extension() }
    }

    /// The route of the call that has just timed out.
    ///
    /// The SDK drops such a call, and returns an error of its own within the same poll. So only the thread links the two.
    /// A caller that waits in between may get another call's route, which is why the sentence names its host.
    pub(in crate::aws) fn of_timeout() -> Option<Self> {
        LAST_ENDED.with_borrow(Clone::clone)
    }
}

impl fmt::Display for ProxyRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_loopback(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
        || host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
}

/// Carries the route among the causes of an error.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub(in crate::aws) struct ProxiedError {
    pub(in crate::aws) route: ProxyRoute,
    source: BoxError,
}

/// Lives as long as a call waits for its response. `None` stands for a direct call.
pub(super) struct RoutedCall(pub(super) Option<ProxyRoute>);

impl RoutedCall {
    /// Attaches the route to the call's result. An error keeps its kind, on which retries depend.
    pub(super) fn finish(
        self,
        result: Result<HttpResponse, ConnectorError>,
    ) -> Result<HttpResponse, ConnectorError> {
        let Some(route) = self.0.clone() else { return result };
        match result {
            Ok(mut response) => {
                response.add_extension(route);
                Ok(response)
            }
            Err(error) if error.is_io() || error.is_timeout() => {
                let of_same_kind =
                    if error.is_io() { ConnectorError::io } else { ConnectorError::timeout };
                Err(of_same_kind(ProxiedError { route, source: error.into_source() }.into()))
            }
            Err(error) => Err(error),
        }
    }
}

impl Drop for RoutedCall {
    fn drop(&mut self) {
        // This fails only while the thread ends.
        let _ = LAST_ENDED.try_with(|last| last.replace(self.0.take()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_advised_only_for_loopback() {
        for (origin, end) in [
            ("http://127.0.0.1:4566", ": add 127.0.0.1 to NO_PROXY"),
            ("http://[::1]:4566", ": add ::1 to NO_PROXY"),
            ("http://localhost", ": add localhost to NO_PROXY"),
            ("https://localhost.example", ""),
        ] {
            let proxy = Uri::from_static("http://secret@proxy.example:3128");
            let text = ProxyRoute::new(&Uri::from_static(origin), &proxy).to_string();
            assert!(text.ends_with(&format!("the proxy proxy.example:3128{end}")), "{text}");
        }
    }
}
