//! Explains why a profile has provided no credentials, and how to sign in.

use std::error::Error;
use std::iter::successors;

use aws_config::Region;
use aws_config::profile::{self, Profile, ProfileSet};

use crate::aws::causes;
use crate::cli::output::hint::quoted;

// The SDK distinguishes these errors only by their text.
const LOGIN: [&str; 2] = ["Login token", "login/cache"];
const SSO: [&str; 3] = ["SSO token", "sso/cache", "UnauthorizedException"];

/// The message for an `error` in loading the credentials. `named` is the value of `--profile`.
pub(super) async fn explain(error: &impl Error, named: Option<&str>, region: &Region) -> String {
    let text = error.to_string();
    let option = named.map(|name| format!(" --profile {}", quoted(name))).unwrap_or_default();
    if LOGIN.iter().any(|sign| text.contains(sign)) {
        return format!(
            "the session of `aws login` is missing or cannot be renewed: run `aws login{option}`, then repeat the \
             command ({text})"
        );
    }
    if SSO.iter().any(|sign| text.contains(sign)) {
        return format!(
            "the IAM Identity Center (SSO) session is missing or has expired: run `aws sso login{option}`, then \
             repeat the command"
        );
    }

    let Some(profiles) = load_profiles(named).await else { return text };
    let name = profiles.selected_profile();
    let cause = error.source().map(causes).unwrap_or_default();
    if let Some(protected) = profile_with_mfa(&profiles) {
        // Exported keys take precedence over AWS_PROFILE, but not over --profile, which may also have given the region.
        let change = match named {
            Some(_) => format!(" with --region {region} and without --profile"),
            None => String::new(),
        };
        return format!(
            "the profile {} has mfa_serial, and this tool cannot ask for an MFA code: with the AWS CLI 2, run \
             `eval \"$(aws configure export-credentials --profile {} --format env)\"`, then repeat the command{change} \
             ({cause})",
            protected.name(),
            quoted(name)
        );
    }
    if named.is_some() && profiles.get_profile(name).is_some() {
        return format!("the profile {name} provides no credentials ({cause})");
    }
    text
}

async fn load_profiles(named: Option<&str>) -> Option<ProfileSet> {
    let selected = named.map(|name| name.to_owned().into());
    // The defaults are the real file system, this process's variables and the usual files.
    profile::load(&Default::default(), &Default::default(), &Default::default(), selected)
        .await
        .ok()
}

/// The selected profile or one of its sources, if it asks for an MFA code. The SDK ignores that setting.
fn profile_with_mfa(profiles: &ProfileSet) -> Option<&Profile> {
    let selected = profiles.get_profile(profiles.selected_profile());
    let chain = successors(selected, |it| profiles.get_profile(it.get("source_profile")?));
    // A profile may be its own source.
    chain.take(profiles.profiles().count()).find(|it| it.get("mfa_serial").is_some())
}
