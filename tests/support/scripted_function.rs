//! A `lambda:` handler whose function is a closure, for tests on the paused clock.

use std::time::Duration;

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials, Region};
use aws_sdk_lambda::operation::invoke::{InvokeInput, InvokeOutput};
use aws_smithy_mocks::{MockResponseInterceptor, RuleMode, create_mock_http_client, mock};
use leasehold::handler::{LambdaTarget, LambdaTargetOptions};
use serde_json::Value;

/// `function` gets an event's records, and returns its reply or its error document.
pub fn scripted_function(
    function: impl Fn(&[Value]) -> Result<Value, &'static str> + Send + Sync + 'static,
) -> LambdaTarget {
    let answer = move |input: &InvokeInput| {
        let event: Value = serde_json::from_slice(input.payload().unwrap().as_ref()).unwrap();
        let output = InvokeOutput::builder().status_code(200);
        match function(event["Records"].as_array().unwrap()) {
            Ok(reply) => output.payload(reply.to_string().into_bytes().into()).build(),
            Err(error) => {
                output.function_error("Unhandled").payload(error.as_bytes().into()).build()
            }
        }
    };
    let rule = mock!(aws_sdk_lambda::Client::invoke).then_compute_output(answer);
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .endpoint_url("http://127.0.0.1:9")
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .http_client(create_mock_http_client())
        .interceptor(MockResponseInterceptor::new().rule_mode(RuleMode::MatchAny).with_rule(&rule));
    let client = aws_sdk_lambda::Client::from_conf(config.build());
    let timeout = Some(Duration::from_secs(3));
    LambdaTarget::new(&client, "orders", LambdaTargetOptions { timeout, ..Default::default() })
}
