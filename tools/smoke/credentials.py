"""The test's own credentials. They must outlast it, or its resources stay and are billed."""

import os
import shlex
from datetime import datetime, timedelta, timezone

import boto3
from botocore import exceptions
from botocore.credentials import Credentials, RefreshableCredentials
from botocore.utils import JSONFileCache, generate_login_cache_key, get_login_token_cache_directory, parse_timestamp

from .cloud import Cloud, Unexpected, expect

# The test's length, with room for a slow day and for the deletion.
NEEDED_MINUTES = 90
# In the last 10 minutes of a role's keys, botocore fails every call unless it can renew them.
ROLE_MINUTES = NEEDED_MINUTES + 10
EXPIRATION = "AWS_CREDENTIAL_EXPIRATION"

# The providers of botocore that never renew a session token, and where each finds its keys.
FIXED_KEYS = {
    "env": "the exported keys",
    "shared-credentials-file": "the keys in the credentials file",
    "config-file": "the keys in the config file",
}
USE_PROFILE = "set AWS_PROFILE to a profile that renews its keys, with SSO or `aws login`"
UNSET_KEYS = f"run `unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_SECURITY_TOKEN {EXPIRATION}`"

# botocore could not load or renew them.
UNAVAILABLE = (
    exceptions.CredentialRetrievalError,
    exceptions.LoginError,
    exceptions.NoCredentialsError,
    exceptions.PartialCredentialsError,
    exceptions.RefreshWithMFAUnsupportedError,
    exceptions.SSOError,
    exceptions.TokenRetrievalError,
)
# botocore makes these calls to renew them, and passes their errors on from whichever call needed the renewal.
RENEWALS = {"AssumeRole", "AssumeRoleWithWebIdentity", "CreateOAuth2Token", "CreateToken", "GetRoleCredentials"}
# Each service has its own code for keys that have expired or were revoked.
REJECTED = {
    "ExpiredToken",
    "ExpiredTokenException",
    "InvalidAccessKeyId",
    "InvalidClientTokenId",
    "InvalidToken",
    "TokenRefreshRequired",
    "UnrecognizedClientException",
}
DENIED = {"AccessDenied", "AccessDeniedException", "AuthorizationError"}


def require_lasting(session: boto3.Session) -> None:
    """Refuses credentials that are likely to fail before the test ends."""
    if os.environ.get("AWS_ACCESS_KEY_ID") and os.environ.get(EXPIRATION):
        # botocore prefers exported keys to any profile. It is not asked, because it crashes on an invalid time.
        problem = expiry_problem("env")
    else:
        if profile := login_profile(session):
            require_sign_in_region(session, profile)
        keys = session.get_credentials()
        problem = renewal_problem(keys) if keys else None
    expect(not problem, problem)


def renewal_problem(keys: Credentials) -> str | None:
    """Why these keys may expire during the test without being renewed, and the remedy."""
    if isinstance(keys, RefreshableCredentials) and keys.method == "assume-role":
        return role_problem(keys)
    if keys.method in FIXED_KEYS and keys.token:
        return expiry_problem(keys.method)
    # The keys of SSO, a container or an instance have a token too, but botocore renews them.
    return None


def role_problem(role: RefreshableCredentials) -> str | None:
    """Why a role's keys neither outlast the test nor can be renewed, and the remedy."""
    if source := renewal_source(role):
        problem = renewal_problem(source)
    else:
        problem = (
            f"a role with `mfa_serial` cannot renew its keys, and they expire within the {ROLE_MINUTES} minutes that "
            "the test needs to run and delete its resources. Put `duration_seconds = 7200` or more beside "
            "`mfa_serial` if the role's maximum session duration allows that, and expect `sam deploy` to ask for a "
            f"second, new code. Otherwise {USE_PROFILE}"
        )
    if not problem:
        return None

    # The expiry is known only once the role is assumed. The test keeps these keys, so this adds no MFA prompt.
    role.get_frozen_credentials()
    return problem if role.refresh_needed(ROLE_MINUTES * 60) else None


def renewal_source(role: RefreshableCredentials) -> Credentials | None:
    """The keys with which botocore assumes a role again. With MFA there are none, because it asks for one code only."""
    # botocore has no public way to them, and loading the source profile again could ask for another MFA code.
    # The refresher is a method of the role's fetcher. With MFA, it is a wrapper that refuses its second call.
    fetcher = getattr(role._refresh_using, "__self__", None)  # type: ignore[attr-defined]
    return fetcher._source_credentials if fetcher else None


def expiry_problem(provider: str) -> str | None:
    """Why the temporary keys of a provider in `FIXED_KEYS` may expire too soon, and the remedy."""
    keys = FIXED_KEYS[provider]
    need = f"the test needs {NEEDED_MINUTES} minutes to run and delete its resources"
    use_profile = f"{UNSET_KEYS} and {USE_PROFILE}" if provider == "env" else USE_PROFILE

    # botocore applies the variable only to exported keys. A profile has no such setting, so here it serves both.
    expiration = os.environ.get(EXPIRATION)
    if not expiration:
        return (
            f"{keys} have a session token but no known expiry. Such keys often last an hour, and {need}. "
            f"Either {use_profile}, or set {EXPIRATION} to the time when the keys expire, as YYYY-MM-DDTHH:MM:SSZ"
        )
    if time_left(expiration) <= timedelta(minutes=NEEDED_MINUTES):
        return (
            f"{EXPIRATION} says that {keys} expire at {expiration}, and {need}. "
            f"Get keys that last longer and update {EXPIRATION}, or {use_profile}"
        )
    return None


def time_left(expiration: str) -> timedelta:
    try:
        expires_at: datetime = parse_timestamp(expiration)
        return expires_at - datetime.now(timezone.utc)
    except (ValueError, TypeError) as error:
        raise Unexpected(f"{EXPIRATION} is {expiration!r}: give a time with its zone, or unset it") from error


def login_profile(session: boto3.Session) -> str | None:
    """The profile whose session of `aws login` provides the keys, directly or through assumed roles."""
    found = session.get_credentials()
    if not found or found.method not in ("login", "assume-role"):
        return None
    profiles = session._session.full_config["profiles"]
    name = session.profile_name
    # botocore has refused circles, except for a profile that is its own source.
    while "role_arn" in profiles[name] and profiles[name].get("source_profile", name) != name:
        name = profiles[name]["source_profile"]
    # Keys in the credentials file take precedence over a session.
    return name if "login_session" in profiles[name] and "aws_access_key_id" not in profiles[name] else None


def require_sign_in_region(session: boto3.Session, profile: str) -> None:
    """A session renews only in the region where it began, but botocore renews it in the test's region."""
    key = generate_login_cache_key(session._session.full_config["profiles"][profile]["login_session"])
    cache = JSONFileCache(get_login_token_cache_directory())
    # Older versions of the AWS CLI do not store the region.
    began_in = key in cache and cache[key].get("signInRegion")
    login = shlex.join(["aws", "login", "--profile", profile, "--region", session.region_name])
    expect(
        not began_in or began_in == session.region_name,
        f"the session of `aws login` began in {began_in}, so in {session.region_name} it would end within minutes, "
        f"and nothing could be deleted. Run the test with AWS_REGION={began_in}, or first run `{login}`",
    )


def is_failure(error: BaseException) -> bool:
    """Whether the error says that the credentials are no longer valid."""
    if isinstance(error, exceptions.ClientError):
        return error.operation_name in RENEWALS or error.response["Error"]["Code"] in REJECTED
    # Exported keys that have expired have no error type of their own.
    is_expired = isinstance(error, RuntimeError) and "credentials are still expired" in str(error)
    return is_expired or isinstance(error, UNAVAILABLE)


def is_denial(error: BaseException) -> bool:
    return isinstance(error, exceptions.ClientError) and error.response["Error"]["Code"] in DENIED


def failure_behind(cloud: Cloud, error: Exception) -> str | None:
    """Says that the credentials failed, if they explain the error."""
    if not is_failure(error):
        # A probe that expects a refusal, or the tool, may have turned their failure into an error of its own.
        try:
            cloud.client("sts").get_caller_identity()
        except Exception as second:
            error = second
    return f"the test's own credentials failed: {error}" if is_failure(error) else None
