//! Passes a batch's trace to the target, and keeps the reader's own X-Ray trace out of the call.

use aws_sdk_lambda::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_lambda::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::handler::trace::TraceContext;

const TRACE_HEADER: &str = "x-amzn-trace-id";

/// The trace of the current invocation, which the SDK copies into every request.
const TRACE_VARIABLE: &str = "_X_AMZN_TRACE_ID";

/// The call's client context. OpenTelemetry's instrumentations of the AWS SDKs use the same member.
pub(super) fn client_context(trace: &TraceContext) -> Option<String> {
    let context = json!({ "custom": { "traceparent": trace.traceparent()? } });
    Some(STANDARD.encode(context.to_string()))
}

pub(super) fn set_xray_header(request: &mut HttpRequest, header: String) {
    request.headers_mut().insert(TRACE_HEADER, header);
}

/// Removes the reader's trace header. With it, all calls of a run would share one trace and one sampling decision. A
/// header that the client's own interceptors set to another trace is kept.
#[derive(Debug)]
pub(super) struct WithoutReaderTrace;

impl Intercept for WithoutReaderTrace {
    fn name(&self) -> &'static str {
        "WithoutReaderTrace"
    }

    // This phase follows the SDK's interceptor in any order of registration. The header is not signed.
    fn modify_before_transmit(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let headers = context.request_mut().headers_mut();
        if headers.get(TRACE_HEADER) == std::env::var(TRACE_VARIABLE).ok().as_deref() {
            headers.remove(TRACE_HEADER);
        }
        Ok(())
    }
}
