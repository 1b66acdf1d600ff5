"""What fails `make test` with which Rust: the real Makefile, cargo and clippy, on a crate of a few lines."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
import toolchain

INSTALLED = toolchain.installed_toolchain()
TOOLS = ("run_checks.py", "check_logs.py", "isolated.py", "toolchain.py", "clippy", "clippy-capped", "rustdoc-json")
LIBRARY = "/// ```\n/// assert_eq!(tiny::one(), 1);\n/// ```\npub fn one() -> u8 {\n    1\n}\n"
CLIPPY_WARNING = LIBRARY.replace("    1", "    return 1;")
# The other steps need the real project.
MAKE = """#!/bin/sh
for target; do :; done
case $target in built | doc-tests | lint-format | rustdoc | lint-rust | api-check | released-api) exec make "$@" ;; esac
"""
FILES = {
    "Cargo.toml": '[package]\nname = "tiny"\nversion = "0.1.0"\nedition = "2024"\n[workspace]\n',
    "Cargo.lock": 'version = 4\n\n[[package]]\nname = "tiny"\nversion = "0.1.0"\n',
    "src/lib.rs": LIBRARY,
    "examples/store-sqlite.rs": "fn main() {}\n",
    ".ci/rust-version": "1.0.0\n",
    "bin/some-steps": MAKE,
    **dict.fromkeys(["bin/zsh", "tools/bootstrap"], "#!/bin/sh\n"),
    **dict.fromkeys(["benches/bench.mk", "tools/mutants.py", "tools/api.py", "tools/api_compatibility.py"], ""),
    **{f"tools/requirements-{name}.txt": "" for name in ("lambda", "lint", "cloudformation")},
}
needs_linters = unittest.skipIf(INSTALLED.missing_components, "needs clippy and rustfmt")


class Toolchains(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        copies = {name: (ROOT / name).read_text() for name in ("Makefile", ".ci/run", *(f"tools/{it}" for it in TOOLS))}
        for name, text in (FILES | copies).items():
            self.write(name, text)
        (self.folder / ".venv").symlink_to(ROOT / ".venv")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("GIT_", "CARGO_BUILD_"))}
        self.environment = inherited | {
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "MAKE": "some-steps",
            "CARGO_TARGET_DIR": str(self.folder / "target"),
            # rustup may choose the toolchain by the folder.
            "RUSTUP_TOOLCHAIN": subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip(),
        }
        self.output_of("git", "init", passes=True)

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def output_of(self, *command, passes):
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=600
        )
        self.assertEqual(done.returncode == 0, passes, done.stdout + done.stderr)
        return done.stdout + done.stderr

    @needs_linters
    def test_another_rust_only_reports_lints_formatting_and_the_api(self):
        denied_by_default = "/// [missing]\npub fn same(a: u8) -> bool { a == a }\n"
        self.write("src/lib.rs", CLIPPY_WARNING + denied_by_default)
        for name in "tools/api.py", "tools/api_compatibility.py":
            self.write(name, "raise KeyError('a new format')")
        output = self.output_of("make", "test", passes=True)
        self.assertIn(f"This is Rust {INSTALLED.version}, and CI pins 1.0.0.", output)
        for step in "lint-format", "rustdoc", "lint-rust", "api-check", "released-api":
            self.assertIn(f"Only reported: {step} ", output)
        self.assertIn("\n1 passed, 0 failed, 0 skipped\n", output)

    @needs_linters
    def test_a_tolerated_warning_still_fails_the_strict_commands(self):
        self.write("src/lib.rs", CLIPPY_WARNING)
        self.output_of("make", "test", passes=True)
        for command in ["make", "lint"], ["make", "api"], [".ci/run"]:
            with self.subTest(command):
                self.assertIn("needless_return", self.output_of(*command, passes=False))

    @needs_linters
    def test_the_pinned_rust_fails_on_a_warning_and_on_formatting(self):
        self.write(".ci/rust-version", INSTALLED.version)
        self.write("src/lib.rs", CLIPPY_WARNING + "\n\n")
        output = self.output_of("make", "test", passes=False)
        self.assertIn("needless_return", output)
        self.assertIn("Failed step: `make lint-format`", output)
        self.assertNotIn("Only reported", output)

    def test_another_rust_fails_on_a_test_and_on_a_compile_error(self):
        self.write("src/lib.rs", LIBRARY.replace("    1", "    2"))
        # Only the lints compile a benchmark.
        self.write("benches/broken.rs", "const ONE: u8 = true;\n")
        output = self.output_of("make", "test", passes=False)
        for step in "doc-tests", "lint-rust":
            self.assertIn(f"Failed step: `make {step}`", output)

        self.write("src/lib.rs", LIBRARY.replace("    1", "    true"))
        self.assertIn("Failed step: `make built`", self.output_of("make", "test", passes=False))

    def test_only_the_pinned_rust_needs_clippy_and_rustfmt(self):
        for name in "clippy-driver", "rustfmt":
            self.write(f"bin/{name}", "#!/bin/sh\nexit 1\n")
        output = self.output_of("make", "test", passes=True)
        self.assertRegex(output, "clippy is not installed.*\n.*rustfmt is not installed")

        self.write(".ci/rust-version", INSTALLED.version)
        self.assertIn("rustup component add clippy rustfmt", self.output_of("make", "test", passes=False))

    def test_missing_programs_are_named_before_any_step(self):
        for name in {*toolchain.PROGRAMS, *toolchain.UTILITIES, toolchain.PLATFORM_UTILITY} - {"cc", "curl"}:
            (self.folder / "bin" / name).symlink_to(shutil.which(name))
        self.environment["PATH"] = str(self.folder / "bin")
        self.assertIn("Install: cc, curl\n", self.output_of(sys.executable, "tools/run_checks.py", passes=False))
        self.assertFalse((self.folder / "out").exists())


class Pin(unittest.TestCase):
    def test_no_workflow_has_a_version_of_its_own(self):
        workflows = "".join(path.read_text() for path in ROOT.glob(".github/workflows/*.yml"))
        self.assertIn(".ci/rust-version", workflows)
        self.assertNotRegex(workflows, r"rustup .*\b1\.\d+")
