"""Runs a suite of Python tests without the caller's settings: `python3 tools/isolated.py COMMAND...`.

The tests and all their children then see the same variables and umask on every machine. Signals that the caller ignores
stay ignored, so that the suite survives its terminal under nohup.
"""

import contextlib
import os
import resource
import signal
import sys
from collections.abc import Mapping

# These change what programs print, which tests and tools/check_logs.py read.
PRESENTATION = ("CARGO_TERM_", "CLICOLOR", "FORCE_COLOR", "NO_COLOR", "PYTHON_COLORS", "RUST_TEST_NOCAPTURE")
# Prefixes, like those above.
SETTINGS = (
    *("AWS_", "BOTO", "CARGO_LAMBDA_", "LEASEHOLD_", "MOTO_", "OTEL_", "PYTHON", "RUST_LOG", "SAM_"),
    *("BASH_ENV", "CDPATH", "COLUMNS", "LANG", "LC_", "LINES"),
)
# The Makefile sets the first. The second configures a crate's build.
KEPT = ("PYTHONPATH", "AWS_LC_")
FIXED = {
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "LANG": "C.UTF-8",
    "SAM_CLI_TELEMETRY": "0",
    "TZ": "UTC",
}
LOOPBACK = "127.0.0.1,localhost"
OPEN_FILES = 4096


def with_plain_output(inherited: Mapping[str, str]) -> dict[str, str]:
    kept = {name: value for name, value in inherited.items() if not name.startswith(PRESENTATION)}
    return kept | {"CARGO_TERM_COLOR": "never"}


def proxy_exemptions(inherited: Mapping[str, str]) -> dict[str, str]:
    """Tests call only loopback, and do so directly. Proxies stay set, because some tests let cargo or npm download."""
    exempt = inherited.get("no_proxy") or inherited.get("NO_PROXY")
    # The wildcard counts only if it stands alone.
    hosts = exempt if exempt == "*" else ",".join(filter(None, [LOOPBACK, exempt]))
    return {"no_proxy": hosts, "NO_PROXY": hosts}


def environment(inherited: Mapping[str, str]) -> dict[str, str]:
    plain = with_plain_output(inherited)
    kept = {name: value for name, value in plain.items() if name.startswith(KEPT) or not name.startswith(SETTINGS)}
    return kept | FIXED | proxy_exemptions(inherited)


def raise_open_file_limit() -> None:
    """macOS allows 256 by default, which the emulator's connections may exceed."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    with contextlib.suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))


def main(command: list[str]) -> None:
    if not command:
        sys.exit(__doc__)
    os.umask(0o022)
    raise_open_file_limit()
    # Python has ignored these since its start, and the command would inherit that.
    for number in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], command, environment(os.environ))
    except OSError as error:
        sys.exit(f"cannot run {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main(sys.argv[1:])
