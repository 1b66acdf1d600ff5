//! Chooses the remedy for a denied call.

use std::fmt::Display;

/// How IAM names this kind of policy, after "with an explicit deny in a" or "because no". Some services capitalise it.
const SERVICE_CONTROL_POLICY: &str = "service control policy";

/// Describes a page that a proxy sent in place of the service's reply.
pub(super) const NOT_FROM_AWS: &str = "the reply is not from AWS";

/// The advice to `grant` a permission, unless the `denial` shows that no grant would help.
pub(crate) fn remedy_for_denial(denial: &str, grant: impl Display) -> String {
    if denial.to_ascii_lowercase().contains(SERVICE_CONTROL_POLICY) {
        "a service control policy denies it, so check the account's plan and region, or ask the organization's \
         administrator"
            .to_owned()
    } else if denial.contains(NOT_FROM_AWS) {
        "check the proxy".to_owned()
    } else {
        grant.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_is_advised_unless_a_service_control_policy_denies() {
        for (context, is_advised) in [
            ("with an explicit deny in a service control policy", false),
            ("due to an explicit deny in a Service Control Policy", false),
            ("because no service control policy allows the kinesis:ListShards action", false),
            ("because no identity-based policy allows the kinesis:ListShards action", true),
            ("on resource: stream/service-control-policy", true),
        ] {
            assert_eq!(remedy_for_denial(context, "grant") == "grant", is_advised, "{context}");
        }
    }
}
