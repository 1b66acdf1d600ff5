"""What the smoke test does about its own credentials. botocore loads them from real files, and no client is made."""

import contextlib
import hashlib
import io
import itertools
import json
import os
import sys
import tempfile
import unittest
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from unittest.mock import Mock, patch

import boto3
from botocore.credentials import AssumeRoleProvider, ProcessProvider
from botocore.exceptions import ClientError, LoginRefreshRequired, TokenRetrievalError

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from smoke import __main__ as command
from smoke import report, stack
from smoke.cloud import Cloud, Unexpected
from smoke.scenario import Scenario

ACCOUNT = "210987654321"
SESSION = f"arn:aws:iam::{ACCOUNT}:user/owner"
CONFIG = f"""
[profile sandbox]
login_session = {SESSION}
[profile admin]
role_arn = arn:aws:iam::{ACCOUNT}:role/admin
source_profile = sandbox
"""
KEYS = {"AWS_ACCESS_KEY_ID": "exported-id", "AWS_SECRET_ACCESS_KEY": "exported-secret"}
PASTED = KEYS | {"AWS_SESSION_TOKEN": "exported-token"}
STORED = {"aws_access_key_id": "stored-id", "aws_secret_access_key": "stored-secret"}
STORED_TOKEN = STORED | {"aws_session_token": "stored-token"}
ROLE = {"role_arn": f"arn:aws:iam::{ACCOUNT}:role/admin"}
MFA = {"mfa_serial": f"arn:aws:iam::{ACCOUNT}:mfa/owner"}
DELETE = ("--delete", "leasehold-smoke-00000000")


def in_minutes(minutes):
    return (datetime.now(timezone.utc) + timedelta(minutes=minutes)).isoformat()


def exported(minutes):
    return KEYS | {"AWS_CREDENTIAL_EXPIRATION": in_minutes(minutes)}


def issued(minutes):
    keys = dict.fromkeys(("AccessKeyId", "SecretAccessKey", "SessionToken"), "issued")
    return keys | {"Expiration": in_minutes(minutes)}


def role(source, **settings):
    return ROLE | {"source_profile": source} | settings


def refusal(code, operation="GetRecords"):
    return ClientError({"Error": {"Code": code}}, operation)


class WithProfiles(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        (self.folder / "config").write_text(CONFIG)
        self.identity = Mock(return_value={"Account": ACCOUNT, "Arn": SESSION})
        self.deletion = Mock(return_value=True)
        self.play = Mock(side_effect=Unexpected("it began"))

    def sign_in(self, **more):
        keys = dict.fromkeys(("accessKeyId", "secretAccessKey", "sessionToken", "accountId"), "made-up")
        token = dict.fromkeys(("refreshToken", "dpopKey", "clientId"), "made-up")
        token["accessToken"] = keys | {"expiresAt": in_minutes(15)}
        (self.folder / f"{hashlib.sha256(SESSION.encode()).hexdigest()}.json").write_text(json.dumps(token | more))

    @contextlib.contextmanager
    def cloud(self, variables):
        files = {
            "AWS_CONFIG_FILE": str(self.folder / "config"),
            "AWS_SHARED_CREDENTIALS_FILE": str(self.folder / "credentials"),
            "BOTO_CONFIG": os.devnull,
            "AWS_LOGIN_CACHE_DIRECTORY": str(self.folder),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        with patch.dict(os.environ, files | variables, clear=True):
            cloud = Cloud(boto3.Session(region_name="eu-west-1"))
            cloud.client = Mock(return_value=Mock(get_caller_identity=self.identity))
            cloud.idle = Mock()
            yield cloud

    def run_command(self, variables, *arguments, consent=("--yes",)):
        """The exit code and the output."""
        self.play.reset_mock()
        programs = ["--binary", __file__, "--tool", __file__, "--stand-ins", __file__]
        with (
            self.cloud(variables) as cloud,
            patch.object(command, "connect", return_value=cloud),
            patch.object(command, "on_signals"),
            patch.object(Scenario, "play", self.play),
            patch.dict(stack.DELETIONS, {"stream": self.deletion}, clear=True),
            contextlib.redirect_stdout(io.StringIO()) as output,
        ):
            return command.main(["--endpoint", "local", *consent, *programs, *arguments]), output.getvalue()

    def assert_refused(self, variables, remedy):
        code, output = self.run_command(variables)
        self.assertEqual((code, self.play.called), (2, False))
        self.assertIn(remedy, output)

    def assert_begins(self, variables):
        self.run_command(variables)
        self.play.assert_called_once()


class Beginning(WithProfiles):
    def test_a_session_of_another_region_is_refused(self):
        self.sign_in(signInRegion="us-east-2")
        remedy = "AWS_REGION=us-east-2, or first run `aws login --profile sandbox --region eu-west-1`"
        for profile in "sandbox", "admin":
            self.assert_refused({"AWS_PROFILE": profile}, remedy)

    def test_a_session_of_this_region_or_an_unknown_one_begins(self):
        for region in {"signInRegion": "eu-west-1"}, {}:
            self.sign_in(**region)
            self.assert_begins({"AWS_PROFILE": "sandbox"})

    def test_keys_that_expire_within_90_minutes_are_refused(self):
        for minutes in 89, -1:
            self.assert_refused(exported(minutes), "last longer and update AWS_CREDENTIAL_EXPIRATION")
        self.assert_begins(exported(91))
        self.assert_begins(KEYS)

    def test_keys_are_checked_again_after_the_question(self):
        def answer_late():
            os.environ.update(exported(55))
            return True

        with patch.object(command, "confirmed", answer_late):
            code, output = self.run_command(exported(100), consent=())
        self.assertEqual((code, self.play.called), (2, False))
        self.assertIn("last longer and update AWS_CREDENTIAL_EXPIRATION", output)

    def test_an_invalid_expiration_is_refused(self):
        for text in "soon", "2999-01-01T00:00:00":
            self.assert_refused(KEYS | {"AWS_CREDENTIAL_EXPIRATION": text}, "give a time with its zone")

    def test_only_the_credentials_in_use_count(self):
        self.sign_in(signInRegion="us-east-2")
        self.assert_begins(KEYS | {"AWS_PROFILE": "sandbox"})
        self.sign_in()
        self.assert_begins({"AWS_PROFILE": "sandbox", "AWS_CREDENTIAL_EXPIRATION": in_minutes(1)})

    def test_a_deletion_is_never_refused(self):
        self.sign_in(signInRegion="us-east-2")
        for variables in {"AWS_PROFILE": "sandbox"}, exported(5):
            self.assertEqual(self.run_command(variables, *DELETE)[0], 0)

    def test_a_deletion_with_expired_keys_says_so(self):
        self.identity.side_effect = lambda: boto3.Session().get_credentials().get_frozen_credentials()
        code, output = self.run_command(exported(-1), *DELETE)
        self.assertEqual(code, 2)
        self.assertRegex(output, "Cannot begin: .*expired")

    def test_the_pages_command_sets_no_region(self):
        self.assertNotRegex(report.PAGE.read_text(), r"\$ .*AWS_REGION=.* make smoke-aws\n")


class TemporaryKeys(WithProfiles):
    """botocore's own providers, with stubs for all that they would ask: STS, the user, a program and the metadata."""

    def setUp(self):
        super().setUp()
        self.prompt = Mock(return_value="123456")
        self.program = Mock(returncode=0)
        self.container = Mock()
        self.instance = Mock()
        stubs = patch.multiple(
            "botocore.credentials",
            create_nested_client=Mock(return_value=Mock(assume_role=self.assume_role)),
            AssumeRoleProvider=partial(AssumeRoleProvider, prompter=self.prompt),
            ProcessProvider=partial(ProcessProvider, popen=Mock(return_value=self.program)),
            ContainerMetadataFetcher=Mock(return_value=Mock(retrieve_full_uri=self.container)),
            InstanceMetadataFetcher=Mock(return_value=Mock(retrieve_iam_role_credentials=self.instance)),
        )
        stubs.start()
        self.addCleanup(stubs.stop)

    def assume_role(self, **request):
        return {"Credentials": issued(request.get("DurationSeconds", 3600) / 60)}

    def store(self, file="config", **profiles):
        lines = []
        for name, settings in profiles.items():
            lines.append(f"[profile {name}]" if file == "config" else f"[{name}]")
            lines += [f"{key} = {value}" for key, value in settings.items()]
        (self.folder / file).write_text("\n".join(lines))

    def test_an_exported_token_needs_an_expiry(self):
        for name in "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN":
            for remedy in "SSO", "`aws login`", "set AWS_CREDENTIAL_EXPIRATION", name:
                self.assert_refused(KEYS | {name: "token"}, remedy)
            self.assert_begins(exported(91) | {name: "token"})
            self.assert_begins(KEYS | {name: ""})

    def test_a_stored_token_needs_an_expiry(self):
        for file, name in itertools.product(("config", "credentials"), ("aws_session_token", "aws_security_token")):
            self.store(file, default=STORED | {name: "token"})
            self.assert_refused({}, "set AWS_CREDENTIAL_EXPIRATION")
            self.assert_refused({"AWS_CREDENTIAL_EXPIRATION": in_minutes(89)}, "needs 90 minutes")
            self.assert_refused({"AWS_CREDENTIAL_EXPIRATION": "soon"}, "give a time with its zone")
            self.assert_begins({"AWS_CREDENTIAL_EXPIRATION": in_minutes(91)})

    def test_an_mfa_role_needs_100_minutes(self):
        for duration in {}, {"duration_seconds": 99 * 60}:
            self.store(default=role("user", **MFA, **duration), user=STORED)
            for remedy in "SSO", "`aws login`", "duration_seconds = 7200":
                self.assert_refused({}, remedy)
        self.store(default=role("user", **MFA, duration_seconds=101 * 60), user=STORED)
        self.prompt.reset_mock()
        self.assert_begins({})
        self.prompt.assert_called_once()

    def test_an_mfa_role_is_checked_again_after_the_question(self):
        def answer_late():
            clock.return_value += timedelta(minutes=30)
            return True

        self.store(default=role("user", **MFA, duration_seconds=7200), user=STORED)
        clock = Mock(return_value=datetime.now(timezone.utc))
        with patch("botocore.credentials._local_now", clock), patch.object(command, "confirmed", answer_late):
            code, output = self.run_command({}, consent=())
        self.assertEqual((code, self.play.called), (2, False))
        self.assertRegex(output, "(?s)Target: .*duration_seconds")

    def test_a_role_is_refused_if_its_source_cannot_renew_it(self):
        for source, remedy in (STORED_TOKEN, "AWS_CREDENTIAL_EXPIRATION"), (role("user", **MFA), "duration_seconds"):
            self.store(default=role("middle"), middle=role("source"), source=source, user=STORED)
            self.assert_refused({}, remedy)
        self.store(default=role("default") | STORED_TOKEN)
        self.assert_refused({}, "AWS_CREDENTIAL_EXPIRATION")

    def test_a_role_that_needs_no_renewal_begins(self):
        for mfa in {}, MFA:
            self.store(default=role("pasted", **mfa, duration_seconds=7200), pasted=STORED_TOKEN)
            self.assert_begins({})

    def test_lasting_profiles_and_their_roles_begin(self):
        self.sign_in()
        sso = dict.fromkeys(("sso_start_url", "sso_region", "sso_role_name", "sso_account_id"), "made-up")
        for source in (
            STORED,
            STORED | MFA,  # botocore ignores `mfa_serial` without a role.
            sso,
            {"login_session": SESSION},
            ROLE | {"web_identity_token_file": os.devnull},
            role("user", **MFA, duration_seconds=7200),
        ):
            self.store(default=role("source"), source=source, user=STORED)
            self.assert_begins({})
            self.assert_begins({"AWS_PROFILE": "source"})

    def test_a_programs_keys_begin_with_or_without_an_expiry(self):
        self.store(default={"credential_process": "stub"})
        for keys in issued(30), issued(30) | {"Expiration": None}:
            self.program.communicate.return_value = json.dumps(keys | {"Version": 1}).encode(), b""
            self.assert_begins({})

    def test_a_containers_keys_begin(self):
        self.container.return_value = issued(30) | {"Token": "issued"}
        for profile in {}, ROLE | {"credential_source": "EcsContainer"}:
            self.store(default=profile)
            self.assert_begins({"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://127.0.0.1/stub"})
        self.assertEqual(self.container.call_count, 2)

    def test_an_instances_keys_begin(self):
        keys = dict.fromkeys(("role_name", "access_key", "secret_key", "token"), "issued")
        self.instance.return_value = keys | {"expiry_time": in_minutes(30)}
        for profile in {}, ROLE | {"credential_source": "Ec2InstanceMetadata"}:
            self.store(default=profile)
            self.assert_begins({})
        self.assertEqual(self.instance.call_count, 2)

    def test_unused_temporary_keys_do_not_count(self):
        self.store(default=STORED, pasted=STORED_TOKEN, mfa=role("default", **MFA))
        self.assert_begins({"AWS_SESSION_TOKEN": "stale", "AWS_CREDENTIAL_EXPIRATION": in_minutes(-1)})
        for profile in "pasted", "mfa":
            self.assert_begins(KEYS | {"AWS_PROFILE": profile})

    def test_a_deletion_is_never_refused(self):
        self.store(default=STORED, pasted=STORED_TOKEN, mfa=role("default", **MFA))
        for variables in PASTED, {"AWS_PROFILE": "pasted"}, {"AWS_PROFILE": "mfa"}:
            self.assertEqual(self.run_command(variables, *DELETE)[0], 0)


class Leftovers(WithProfiles):
    def test_the_clean_up_command_names_the_account_and_the_profile(self):
        self.sign_in()
        self.deletion.side_effect = LoginRefreshRequired()
        code, output = self.run_command({"AWS_PROFILE": "sandbox"})
        printed = f"account {ACCOUNT}, and run: AWS_PROFILE=sandbox AWS_REGION=eu-west-1 make smoke-aws DELETE="
        self.assertEqual((code, output.count(printed)), (3, 2))

    def test_the_command_quotes_the_profile_and_has_no_key(self):
        (self.folder / "config").write_text('[profile "a b;c"]')
        _, output = self.run_command(KEYS | {"AWS_PROFILE": "a b;c"})
        self.assertIn("run: AWS_PROFILE='a b;c' AWS_REGION", output)
        self.assertNotIn("exported-", output)
        self.assertIn("run: AWS_REGION", self.run_command(KEYS)[1])


class Verdicts(WithProfiles):
    def verdict(self, error):
        with self.cloud(KEYS) as cloud:
            return " ".join(report.verdict("both", Mock(side_effect=error), Mock(cloud=cloud)))

    def test_failed_credentials_break_no_assumption(self):
        for error in (
            refusal("ExpiredTokenException"),
            refusal("InvalidClientTokenId"),
            refusal("ValidationException", "CreateOAuth2Token"),
            LoginRefreshRequired(),
            TokenRetrievalError(provider="sso", error_msg="expired"),
        ):
            self.assertEqual(self.verdict(error), f"PROBE FAILED the test's own credentials failed: {error}")

    def test_exported_keys_that_have_expired_are_no_bug(self):
        with self.cloud(exported(-1)) as cloud:
            keys = cloud.session.get_credentials()
            _, remark = report.verdict("both", lambda _: keys.get_frozen_credentials(), Mock(cloud=cloud))
        self.assertRegex(remark, "^the test's own credentials failed")

    def test_their_failure_is_found_behind_a_probes_own_error(self):
        error = Unexpected("expected 'InvalidArgumentException', found 'ExpiredTokenException'")
        self.assertEqual(self.verdict(error), f"BROKEN {error}")
        self.identity.side_effect = refusal("ExpiredToken", "GetCallerIdentity")
        self.assertRegex(self.verdict(error), "^PROBE FAILED the test's own credentials failed")

    def test_a_denial_breaks_no_assumption(self):
        self.assertRegex(self.verdict(refusal("AccessDeniedException")), "^PROBE FAILED .* were denied")
        self.assertRegex(self.verdict(refusal("ValidationException")), "^BROKEN")

    def test_a_step_says_that_they_failed(self):
        self.play.side_effect = refusal("ExpiredTokenException")
        self.assertIn("FAILED: the test's own credentials failed", self.run_command(KEYS)[1])
