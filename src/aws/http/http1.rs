//! Requests over an HTTP/1.1 connection.

use aws_smithy_types::body::SdkBody;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::uri::Scheme;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use tokio_util::sync::CancellationToken;

use super::connect::Transport;
use super::error::SendError;

/// The most that a connection reads ahead. hyper's default is about 400 KiB.
const READ_BUFFER: usize = 64 * 1024;

/// The half of a connection that does its I/O.
pub(super) struct Http1Driver {
    connection: Connection<Box<dyn Transport>, SdkBody>,
    cut: CancellationToken,
}

impl Http1Driver {
    /// Runs until the connection closes, or a call is dropped before its response.
    pub(super) async fn run(self) -> hyper::Result<()> {
        tokio::select! {
            biased;
            () = self.cut.cancelled() => Ok(()),
            closed = self.connection => closed,
        }
    }
}

/// Who reads the requests on a connection.
pub(super) enum RequestTarget {
    /// The server itself, directly or through a tunnel.
    Origin,
    /// A proxy that forwards them.
    Proxy { credentials: Option<HeaderValue> },
}

pub(super) struct Http1Sender {
    requests: SendRequest<SdkBody>,
    target: RequestTarget,
    cut: CancellationToken,
}

pub(super) async fn handshake(
    transport: Box<dyn Transport>,
    target: RequestTarget,
) -> hyper::Result<(Http1Sender, Http1Driver)> {
    let (requests, connection) =
        Builder::new().max_buf_size(READ_BUFFER).handshake(transport).await?;
    let cut = CancellationToken::new();
    Ok((Http1Sender { requests, target, cut: cut.clone() }, Http1Driver { connection, cut }))
}

impl Http1Sender {
    pub(super) async fn ready(&mut self) -> Result<(), SendError> {
        self.requests.ready().await.map_err(|error| SendError::Closed(error.into()))
    }

    pub(super) async fn send(
        &mut self,
        mut request: Request<SdkBody>,
    ) -> Result<Response<Incoming>, SendError> {
        address(&mut request, &self.target).map_err(|error| SendError::Invalid(error.into()))?;
        // If this is dropped, hyper would still finish the upload, however late (§calls-never-overlap).
        let cut_if_dropped = self.cut.clone().drop_guard();
        let response = self.requests.try_send_request(request).await;
        cut_if_dropped.disarm();
        response.map_err(|mut failure| {
            // hyper hands the request back only if it has written none of it.
            let is_unsent = failure.take_message().is_some();
            match failure.into_error() {
                error if is_unsent => SendError::Closed(error.into()),
                error if error.is_user() => SendError::Invalid(error.into()),
                error => SendError::Interrupted(error.into()),
            }
        })
    }
}

/// Sets the `Host` header and the form of the request line (RFC 9112, section 3.2).
fn address(request: &mut Request<SdkBody>, target: &RequestTarget) -> Result<(), http::Error> {
    if !request.headers().contains_key(HOST) {
        let host = host_header(request.uri())?;
        request.headers_mut().insert(HOST, host);
    }
    match target {
        RequestTarget::Origin => {
            let path = request.uri().path_and_query().cloned();
            *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
        }
        RequestTarget::Proxy { credentials: Some(credentials) } => {
            request.headers_mut().entry(PROXY_AUTHORIZATION).or_insert_with(|| credentials.clone());
        }
        RequestTarget::Proxy { credentials: None } => {}
    }
    Ok(())
}

/// The host as the SDK signs it: with its port, unless that is the scheme's default.
fn host_header(uri: &Uri) -> Result<HeaderValue, http::Error> {
    let host = uri.host().unwrap_or_default();
    let default_port = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    Ok(match uri.port_u16().filter(|&port| port != default_port) {
        Some(port) => HeaderValue::try_from(format!("{host}:{port}"))?,
        None => HeaderValue::from_str(host)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addressed(uri: &str, target: &RequestTarget) -> Request<SdkBody> {
        let mut request = Request::post(uri).body(SdkBody::empty()).unwrap();
        address(&mut request, target).unwrap();
        request
    }

    #[test]
    fn a_server_gets_the_path_and_a_host_without_the_default_port() {
        for (uri, host, path) in [
            ("https://example.test", "example.test", "/"),
            ("https://example.test:443/a?b=c", "example.test", "/a?b=c"),
            ("http://example.test:443/", "example.test:443", "/"),
            ("http://[::1]:4566/a", "[::1]:4566", "/a"),
        ] {
            let request = addressed(uri, &RequestTarget::Origin);
            assert_eq!(request.headers()[HOST], host);
            assert_eq!(request.uri().to_string(), path);
        }
    }

    #[test]
    fn a_proxy_gets_the_whole_uri_and_its_credentials() {
        let credentials = Some(HeaderValue::from_static("Basic YTpi"));
        let request = addressed("http://example.test/a", &RequestTarget::Proxy { credentials });
        assert_eq!(request.uri(), "http://example.test/a");
        assert_eq!(request.headers()[PROXY_AUTHORIZATION], "Basic YTpi");
    }
}
