//! What a failure says about a proxy, or about a certificate that is not trusted.

use aws_config::SdkConfig;
use axum::Router;
use http::StatusCode;
use rustls::RootCertStore;
use tokio::net::TcpListener;

use super::*;
use crate::aws::{Meaning, SdkFailure, timeouts};

impl Scene {
    /// A client that trusts no certificate.
    fn aws_with(&self, proxies: Matcher) -> SdkConfig {
        let tls = connect::tls_config(RootCertStore::empty()).unwrap();
        let client = client(self.clock.clone(), Dialer::new(None, proxies, Some(tls)));
        self.aws().into_builder().http_client(client).timeout_config(timeouts(TIMEOUT)).build()
    }

    /// A client that calls `proxy` through itself, and how its failures must end.
    fn aws_behind(&self, proxy: &TcpListener, scheme: &str) -> (SdkConfig, String) {
        let address = proxy.local_addr().unwrap();
        let proxies = Matcher::builder().all(format!("http://user:secret@{address}")).build_lossy();
        let aws =
            self.aws_with(proxies).into_builder().endpoint_url(format!("{scheme}://{address}"));
        (aws.build(), format!("the proxy {address}: add 127.0.0.1 to NO_PROXY"))
    }
}

async fn failure(aws: &SdkConfig) -> SdkFailure {
    let sent = aws_sdk_kinesis::Client::new(aws).list_streams().send().await;
    let failure = SdkFailure::of(&sent.unwrap_err());
    assert!(!failure.message.contains("secret"), "{failure}");
    failure
}

#[seeded::test]
async fn proxy_is_named_unless_aws_has_replied() {
    let scene = Scene::new(Protocol::Http1).await;
    for (scheme, status, body, meaning, is_named) in [
        ("http", 503, "<html>", Meaning::Unavailable, true),
        ("http", 200, "<html>", Meaning::Unavailable, true),
        ("http", 403, r#"{"message":"blocked"}"#, Meaning::Denied, true),
        ("http", 407, "", Meaning::Unknown, true),
        ("https", 403, "<html>", Meaning::Unavailable, true),
        ("http", 400, r#"{"__type":"AccessDeniedException"}"#, Meaning::Denied, false),
    ] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (aws, route) = scene.aws_behind(&proxy, scheme);
        let page =
            Router::new().fallback(async move || (StatusCode::from_u16(status).unwrap(), body));
        tokio::spawn(axum::serve(proxy, page).into_future());

        let failure = failure(&aws).await;
        assert_eq!(failure.meaning, meaning, "{failure}");
        assert_eq!(failure.message.ends_with(&route), is_named, "{failure}");
    }
}

#[seeded::test]
async fn silent_proxy_is_named() {
    for scheme in ["http", "https"] {
        let scene = Scene::new(Protocol::Http1).await;
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (aws, route) = scene.aws_behind(&proxy, scheme);
        let stay_silent = async {
            let (connection, _) = proxy.accept().await.unwrap();
            connection.readable().await.unwrap();
            scene.time.release();
            connection
        };
        let (failure, _connection) = tokio::join!(failure(&aws), stay_silent);
        assert_eq!(failure.meaning, Meaning::Unavailable, "{failure}");
        assert!(failure.message.ends_with(&route), "{failure}");
    }
}

#[seeded::test]
async fn unknown_issuer_names_the_variable_for_certificates() {
    let scene = Scene::new(HTTP2).await;
    let message = failure(&scene.aws_with(Matcher::builder().build_lossy())).await.message;
    assert!(message.contains("UnknownIssuer; set SSL_CERT_FILE"), "{message}");
    assert!(!message.contains("proxy"), "{message}");
}
