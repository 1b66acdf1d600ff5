//! Parsers for the values of settings. Each error describes the allowed values.

use crate::filter::Filter;
use crate::record::position::{OnGap, Position};
use crate::report::metrics::Monitoring;
use crate::source::{StreamName, is_name};
use crate::subscription::READ_SHARE;
use crate::time::{InvalidTime, Timestamp};
use crate::util::account::is_account_id;
use crate::util::arn::Arn;

/// A record filter.
pub(crate) fn filter(text: &str) -> Result<Filter, String> {
    Filter::parse(text).map_err(|error| error.to_string())
}

/// A share of a shard's read quota.
pub(super) fn read_share(text: &str) -> Result<f64, String> {
    text.parse().map_err(|_| READ_SHARE.to_owned())
}

/// Where to start.
pub(super) fn position(text: &str) -> Result<Position, String> {
    text.parse().map_err(|error: InvalidTime| error.to_string())
}

pub(super) fn point_in_time(text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|error: InvalidTime| error.to_string())
}

/// The policy for expired records.
pub(super) fn on_gap(text: &str) -> Result<OnGap, String> {
    match text.to_ascii_lowercase().as_str() {
        "continue" => Ok(OnGap::Continue),
        "fail" => Ok(OnGap::Fail),
        _ => Err("give continue or fail".to_owned()),
    }
}

/// A list of distinct streams. Two with the same name would share rows in the lease table.
pub(crate) fn streams(text: &str) -> Result<Vec<StreamName>, String> {
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.is_empty() {
        return Err("give the streams to read: names or ARNs, separated by commas".to_owned());
    }
    let mut streams: Vec<StreamName> = Vec::new();
    let mut problems = Vec::new();
    for item in items {
        match StreamName::parse(item) {
            Ok(stream) => match streams.iter().find(|other| other.name() == stream.name()) {
                Some(other) => problems.push(same(other, &stream)),
                None => streams.push(stream),
            },
            Err(invalid) => problems.push(invalid.to_string()),
        }
    }
    if problems.is_empty() { Ok(streams) } else { Err(problems.join(", and ")) }
}

fn same(one: &StreamName, other: &StreamName) -> String {
    let text = |stream: &StreamName| stream.arn().unwrap_or(stream.name()).to_owned();
    let one = text(one);
    let other = text(other);
    if one == other {
        format!("{one} is listed twice: give each stream once")
    } else {
        format!(
            "{one} and {other} have the same name, so they would share rows in the lease table. If they are the same \
             stream, list it once. Otherwise read one of them in another function with its own LEASEHOLD_NAMESPACE"
        )
    }
}

/// A lease table's name or ARN.
pub(super) fn table(text: &str) -> Result<String, String> {
    let name = match text.strip_prefix("arn:") {
        Some(rest) => rest.split_once(":table/").map(|(_, name)| name),
        None => Some(text),
    };
    match name {
        Some(name) if is_name(name, 3..=255) => Ok(text.to_owned()),
        _ => Err("give the lease table's name (3 to 255 of a-z A-Z 0-9 _ . -) or ARN".to_owned()),
    }
}

pub(super) fn monitoring(text: &str) -> Result<Monitoring, String> {
    match text.to_ascii_lowercase().as_str() {
        "full" => Ok(Monitoring::Full),
        "lean" => Ok(Monitoring::Lean),
        _ => Err("give full or lean".to_owned()),
    }
}

/// An AWS account id. The console shows it with hyphens.
pub(super) fn account(text: &str) -> Result<String, String> {
    let id = Some(text.replace('-', "")).filter(|id| is_account_id(id));
    id.ok_or_else(|| "give an AWS account id (12 digits)".to_owned())
}

/// The ARN of an IAM role.
pub(super) fn role_arn(text: &str) -> Result<String, String> {
    let is_role = |resource: &str| {
        let path = resource.strip_prefix("role/").unwrap_or_default();
        !path.is_empty() && path.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match Arn::parse(text) {
        Some(arn)
            if arn.partition().starts_with("aws")
                && arn.service() == "iam"
                && arn.region().is_empty()
                && is_account_id(arn.account())
                && is_role(arn.resource()) =>
        {
            Ok(text.to_owned())
        }
        _ => Err("give the ARN of an IAM role (arn:aws:iam::ACCOUNT:role/NAME)".to_owned()),
    }
}

/// An `ExternalId`, as `AssumeRole` accepts it.
pub(super) fn external_id(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@:/-".contains(&byte);
    if (2..=1224).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("give 2 to 1224 of a-z A-Z 0-9 _ + = , . @ : / -".to_owned())
    }
}
