//! Whether reading a Kinesis stream needs a customer's KMS key.

use aws_sdk_kinesis::Client;
use aws_sdk_kinesis::types::EncryptionType;

use crate::cli::operator::streams::describe;
use crate::source::StreamName;

/// The key that AWS manages. Any role that may read the stream may use it.
const AWS_MANAGED_KEY: &str = "alias/aws/kinesis";

/// The stream's key, unless it has none or AWS manages it. A failure of this call has its own line in the report.
pub(crate) async fn customer_key(kinesis: &Client, stream: &StreamName) -> Option<String> {
    let summary = describe(kinesis, stream).await.ok()?;
    let is_encrypted = summary.encryption_type == Some(EncryptionType::Kms);
    summary.key_id.filter(|key| is_encrypted && !key.ends_with(AWS_MANAGED_KEY))
}
