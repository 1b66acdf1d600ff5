//! Records on an error response which region the request was for, so that a "not found" can name it.
//!
//! The SDK's errors do not carry the region, and a client's region may come from an ARN instead of the settings.

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};

/// A request's `Authorization` header, which names the region. Most requests succeed, so it is parsed only on demand.
pub(super) struct SigningRegion(Option<HeaderValue>);

#[derive(Clone)]
struct RequestRegion(String);

impl SigningRegion {
    pub(super) fn of(request: &HeaderMap) -> Self {
        Self(request.get(AUTHORIZATION).cloned())
    }

    pub(super) fn attach_to_error(&self, response: &mut HttpResponse) {
        if !response.status().is_success()
            && let Some(region) = self.parse()
        {
            response.add_extension(RequestRegion(region.to_owned()));
        }
    }

    /// The header has `Credential=KEY/DATE/REGION/SERVICE/aws4_request`.
    fn parse(&self) -> Option<&str> {
        let (scope, _) = self.0.as_ref()?.to_str().ok()?.split_once("/aws4_request")?;
        scope.rsplit('/').nth(1)
    }
}

/// The region that sent an error response, if it came through this crate's HTTP client.
pub(crate) fn region_of(response: &HttpResponse) -> Option<&str> {
    response.extension::<RequestRegion>().map(|region| region.0.as_str())
}
