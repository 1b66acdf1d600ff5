//! Reads the AWS profile files, and explains why the SDK cannot use some that the AWS CLI accepts.
//!
//! The SDK ignores a file that is not UTF-8, and all profiles if one line does not parse. It appends an indented line to
//! the previous value, even if that line is a comment. Callers look for such a flaw only after a failure, or for a value
//! that cannot work, so a harmless one stops nothing. No explanation quotes a value, because the files hold keys.

use std::error::Error;
use std::io::ErrorKind;
use std::iter::successors;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use aws_config::Region;
use aws_config::profile::{self, Profile, ProfileFileLoadError, ProfileSet};
use aws_credential_types::Credentials;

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
            Some(format!("there is no AWS region: AWS_REGION is not set, and {flaw}"))
        }
        Some(region) if region.as_ref().contains('\n') => {
            indented_line(&load(named).await.ok()?, &["region"])
        }
        Some(_) => None,
    }
}

/// Drops the indented lines that the SDK has appended to a key. AWS would only report an invalid signature.
pub(super) fn without_indented_lines(keys: Credentials) -> Credentials {
    let id = keys.access_key_id();
    let secret = keys.secret_access_key();
    let token = keys.session_token();
    if ![id, secret, token.unwrap_or_default()].iter().any(|part| part.contains('\n')) {
        return keys;
    }
    let first_line = |part: &str| part.lines().next().unwrap_or_default().to_owned();
    Credentials::new(
        first_line(id),
        first_line(secret),
        token.map(first_line),
        keys.expiry(),
        "ProfileFile",
    )
}

/// Describes an indented line that would explain a failure to load credentials.
pub(super) fn indented_credentials(profiles: &ProfileSet) -> Option<String> {
    indented_line(profiles, &CREDENTIAL_SETTINGS)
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

/// Describes a file that cannot be read or decoded, or else the `error` of parsing the files.
pub(super) fn unusable_file(error: Option<&ProfileFileLoadError>) -> Option<String> {
    // This comes first, because the parser reports a byte order mark as a missing profile.
    if let Some(flaw) = paths().filter(|path| !is_pipe(path)).find_map(|path| unreadable(&path)) {
        return Some(flaw);
    }
    let place = error?.source()?.to_string().replace("\n ", "");
    Some(format!(
        "no profile can be read ({place}): write that line as `[PROFILE]` or `NAME = VALUE`, without indentation"
    ))
}

fn unreadable(path: &Path) -> Option<String> {
    let name = path.display();
    match std::fs::read(path).map(String::from_utf8) {
        Ok(Ok(text)) if !text.starts_with('\u{feff}') => None,
        Ok(_) => Some(format!(
            "a profile file has the wrong encoding: save {name} as UTF-8, without a byte order mark"
        )),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => Some(format!("the profile file {name} cannot be read: {error}")),
    }
}

/// Whether the files can be read twice. The SDK would find nothing in a pipe that was read before.
pub(super) fn are_repeatable() -> bool {
    !paths().any(|path| is_pipe(&path))
}

fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.file_type().is_fifo())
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
