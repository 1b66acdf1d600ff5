//! Reads streams through an assumed role, while all other calls keep the process's own credentials.

use aws_config::SdkConfig;
use aws_config::identity::IdentityCache;
use aws_config::sts::AssumeRoleProvider;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};

use super::credentials::refreshing;
use crate::aws::{TransientCredentialsError, causes, is_transient, remedy_for_denial};
use crate::config::StreamRole;
use crate::report::error::Error;

/// The session name, which the role's account sees in CloudTrail.
const SESSION_NAME: &str = "leasehold";

/// The SDK configuration for Kinesis clients: `aws`, with the credentials of the stream `role` if there is one.
///
/// The role is assumed now, so that a mistake is reported at once. It is assumed again, on the calling runtime, when
/// its credentials are about to expire or a service rejects them.
///
/// # Errors
/// If the role cannot be assumed.
pub(crate) async fn aws_for_streams(
    role: Option<&StreamRole>,
    aws: &SdkConfig,
) -> Result<SdkConfig, Error> {
    let Some(role) = role else { return Ok(aws.clone()) };
    let mut sts = AssumeRoleProvider::builder(&role.arn).session_name(SESSION_NAME).configure(aws);
    if let Some(id) = &role.external_id {
        sts = sts.external_id(id);
    }
    let assumed = AssumedRole { arn: role.arn.clone(), sts: sts.build().await };
    let provider = refreshing(SharedCredentialsProvider::new(assumed)).await.map_err(|error| {
        let message = match std::error::Error::source(&error) {
            Some(described) => described.to_string(),
            // Only a timeout has no source.
            None => describe(&role.arn, UNREACHABLE, &error),
        };
        Error::Aws { message, source: Some(error.into()) }
    })?;
    let aws = aws.to_builder().credentials_provider(provider);
    Ok(aws.identity_cache(IdentityCache::lazy().build()).build())
}

const UNREACHABLE: &str = "STS is unavailable; if this continues, check the network path to it";

const REJECTED: &str = "allow sts:AssumeRole on it, and check its trust policy and \
                        LEASEHOLD_STREAM_ROLE_EXTERNAL_ID";

fn describe(arn: &str, remedy: &str, error: &CredentialsError) -> String {
    format!(
        "failed to assume the role {arn} (LEASEHOLD_STREAM_ROLE_ARN): {remedy} ({})",
        causes(error)
    )
}

/// Assumes the role, and names it in every error.
#[derive(Debug)]
struct AssumedRole {
    arn: String,
    sts: AssumeRoleProvider,
}

impl ProvideCredentials for AssumedRole {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.sts.provide_credentials().await.map_err(|error| {
                if is_transient(&error) {
                    let text = describe(&self.arn, UNREACHABLE, &error);
                    CredentialsError::provider_error(TransientCredentialsError(text))
                } else {
                    let remedy = remedy_for_denial(&causes(&error), REJECTED);
                    CredentialsError::provider_error(describe(&self.arn, &remedy, &error))
                }
            })
        })
    }
}
