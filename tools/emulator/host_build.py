"""Takes cargo-lambda's place in `sam build`, because the emulator runs functions on this machine and not on Lambda.

Usage: `python -m emulator.host_build FOLDER lambda build [OPTIONS]`. The binaries are kept in FOLDER.
"""

import argparse
import hashlib
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

# The shell's proxy refuses a registry. The debug profile reuses what `cargo test` and `cargo lambda watch` have built.
BUILD = ("cargo", "build", "--offline", "--message-format=json-render-diagnostics")
# A project keeps this script after the emulator has ended, so it may be deployed to AWS by mistake.
BOOTSTRAP = """\
#!/bin/sh
[ -x {binary} ] && exec {binary}
echo 'This function was built for the emulator of `make stack`: run `sam build` again, and deploy.' >&2
exit 1
"""


def install(binary: Path, folder: Path, bootstrap: Path) -> None:
    """Copies the binary under a name that changes with it, so that SAM sees a change and a running one stays intact."""
    content = binary.read_bytes()
    copy = folder / hashlib.sha256(content).hexdigest()
    if not copy.exists():
        copy.write_bytes(content)
        copy.chmod(0o755)
    bootstrap.parent.mkdir(parents=True, exist_ok=True)
    # cargo-lambda may have left a hard link to a build for AWS.
    bootstrap.unlink(missing_ok=True)
    bootstrap.write_text(BOOTSTRAP.format(binary=shlex.quote(str(copy))), "utf-8")
    bootstrap.chmod(0o755)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--bin")
    arguments, _ = parser.parse_known_args()
    choice = ["--bin", arguments.bin] if arguments.bin else []
    built = subprocess.run([*BUILD, *choice], stdout=subprocess.PIPE, text=True, check=False)
    if built.returncode:
        print("If a crate is missing, run `cargo build` outside this shell, which has no network.", file=sys.stderr)
        return built.returncode
    # SAM sets this variable, and looks for the functions there.
    functions = Path(os.environ["CARGO_TARGET_DIR"], "lambda")
    for message in map(json.loads, built.stdout.splitlines()):
        if message.get("executable"):
            install(Path(message["executable"]), arguments.folder, functions / message["target"]["name"] / "bootstrap")
    return 0


if __name__ == "__main__":
    sys.exit(main())
