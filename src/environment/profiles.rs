//! Explains why the SDK cannot use the profile files, most of which the AWS CLI would accept.
//!
//! The SDK ignores a file that is not UTF-8, and all profiles if one line does not parse. It appends an indented line to
//! the previous value, even if that line is a comment. These functions run only after a failure, or for a value that
//! cannot work, so a flaw that does no harm stops nothing. They quote no value, because the files hold keys.

use std::error::Error;
use std::iter::successors;
use std::path::PathBuf;

use aws_config::Region;
use aws_config::profile::{self, Profile, ProfileFileLoadError, ProfileSet};

/// The default path of each file, after the variable that replaces it.
const FILES: [(&str, &str); 2] =
    [("AWS_CONFIG_FILE", "~/.aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")];

/// The settings for credentials that fail with a second line. The SDK cannot list a profile's settings.
const CREDENTIAL_SETTINGS: [&str; 15] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "aws_session_token",
    "credential_source",
    "external_id",
    "login_session",
    "role_arn",
    "role_session_name",
    "source_profile",
    "sso_account_id",
    "sso_region",
    "sso_role_name",
    "sso_session",
    "sso_start_url",
    "web_identity_token_file",
];

/// Reads the profiles, and selects `named`, or else that of `AWS_PROFILE`.
pub(crate) async fn load(named: Option<&str>) -> Result<ProfileSet, ProfileFileLoadError> {
    let selected = named.map(|name| name.to_owned().into());
    // The defaults are the real file system, this process's variables and the usual files.
    profile::load(&Default::default(), &Default::default(), &Default::default(), selected).await
}

/// The selected profile, followed by its sources.
pub(crate) fn source_chain(profiles: &ProfileSet) -> impl Iterator<Item = &Profile> {
    let selected = profiles.get_profile(profiles.selected_profile());
    let chain = successors(selected, |it| profiles.get_profile(it.get("source_profile")?));
    // A profile may be its own source.
    chain.take(profiles.profiles().count())
}

/// The error for a `region` that is missing or invalid, if the files are the cause.
pub(crate) async fn region_error(region: Option<&Region>, named: Option<&str>) -> Option<String> {
    match region {
        None => {
            let flaw = unusable_file(load(named).await.as_ref().err())?;
            Some(format!("there is no AWS region, and {flaw}"))
        }
        Some(region) if region.as_ref().contains('\n') => {
            indented_line(&load(named).await.ok()?, &["region"])
        }
        Some(_) => None,
    }
}

/// Describes a flaw of the files that would explain missing or invalid credentials.
pub(super) fn credentials_flaw(
    loaded: Result<&ProfileSet, &ProfileFileLoadError>,
) -> Option<String> {
    let indented = loaded.ok().and_then(|profiles| indented_line(profiles, &CREDENTIAL_SETTINGS));
    indented.or_else(|| unusable_file(loaded.err()))
}

/// Describes the first of `settings` that has a second line, in the selected profile or its sources.
pub(super) fn indented_line(profiles: &ProfileSet, settings: &[&str]) -> Option<String> {
    source_chain(profiles).find_map(|profile| {
        let has_lines = |setting: &&&str| profile.get(setting).is_some_and(|it| it.contains('\n'));
        let setting = settings.iter().find(has_lines)?;
        Some(format!(
            "an indented line follows {setting} in the profile {}, and counts as part of its value: remove the \
             indentation",
            profile.name()
        ))
    })
}

/// Describes a file with the wrong encoding, or else the `error` of parsing the files.
fn unusable_file(error: Option<&ProfileFileLoadError>) -> Option<String> {
    // This comes first, because the parser reports a byte order mark as a missing profile.
    if let Some(path) = paths().find(|path| std::fs::read(path).is_ok_and(|it| !is_plain_utf8(&it)))
    {
        return Some(format!(
            "a profile file has the wrong encoding: save {} as UTF-8, without a byte order mark",
            path.display()
        ));
    }
    let place = error?.source()?.to_string().replace("\n ", "");
    Some(format!(
        "no profile can be read ({place}): write that line as `[PROFILE]` or `NAME = VALUE`, without indentation"
    ))
}

fn is_plain_utf8(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| !text.starts_with('\u{feff}'))
}

/// The files that the SDK reads. It does not export their paths.
fn paths() -> impl Iterator<Item = PathBuf> {
    FILES.into_iter().map(|(variable, default)| {
        let path = PathBuf::from(std::env::var_os(variable).unwrap_or_else(|| default.into()));
        match (path.strip_prefix("~"), std::env::var_os("HOME")) {
            (Ok(rest), Some(home)) => PathBuf::from(home).join(rest),
            _ => path,
        }
    })
}
