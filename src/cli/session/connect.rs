//! Loads the AWS configuration and its credentials.

use std::time::Duration;

use aws_config::{Region, SdkConfig};
use aws_smithy_types::retry::RetryConfig;
use aws_smithy_types::timeout::TimeoutConfig;

use super::sign_in;
use crate::aws::reloading_credentials;
use crate::cli::args::global::GlobalArguments;
use crate::cli::operator::{Exit, ToolError};
use crate::config::StreamRole;
use crate::environment::stream_role::aws_for_streams;
use crate::handler::FunctionName;

/// The SDK's retries of the calls that only the tool makes.
const ATTEMPTS: u32 = 5;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn connect(global: &GlobalArguments) -> Result<SdkConfig, ToolError> {
    let http = crate::sdk::http_client();
    let mut loader = aws_config::defaults(crate::aws::behavior_version())
        .http_client(http.clone())
        .retry_config(RetryConfig::standard().with_max_attempts(ATTEMPTS))
        .timeout_config(
            TimeoutConfig::builder().operation_attempt_timeout(ATTEMPT_TIMEOUT).build(),
        );
    if let Some(profile) = &global.profile {
        loader = loader.profile_name(profile);
    }
    let of_function = || FunctionName::parse(global.function.as_ref()?)?.region();
    if let Some(region) = global.region.as_deref().or_else(of_function) {
        loader = loader.region(Region::new(region.to_owned()));
    }
    if let Some(url) = &global.endpoint_url {
        loader = loader.endpoint_url(url);
    }
    let aws = loader.load().await;
    let Some(region) = aws.region().cloned() else {
        let text = "no AWS region is given: use --region, AWS_REGION, or a --profile that exists and has one";
        return Err(ToolError::new(Exit::Usage, text));
    };
    sign_in::load(aws, http, global.profile.as_deref(), &region).await.map(reloading_credentials)
}

/// `aws` with the credentials of the stream role, if one is set.
pub(super) async fn with_stream_role(
    role: Option<&StreamRole>,
    aws: &SdkConfig,
) -> Result<SdkConfig, ToolError> {
    aws_for_streams(role, aws)
        .await
        .map_err(|error| ToolError::new(Exit::Denied, error.to_string()))
}
