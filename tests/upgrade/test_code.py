"""The last release's examples, and the Rust code of its docs, compile against this build: `make upgrade-code`.

rustc only checks them, with the crates that the doc tests have, so that no dependency is built again.
"""

import json
import os
import re
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

import release

# The tests do not build these crates. Without them, rustc still checks each expression that has none of their types.
ABSENT_CRATES = {"deadpool_postgres", "postgres_orders", "reqwest", "tokio_postgres", "tokio_postgres_rustls"}
# An unknown trait after `dyn` would end rustc before it checks any function.
ABSENT_TRAIT = "ToSql + "
# Where a value of an absent crate is used, rustc may infer the never type for it, and report that.
NEVER_TYPE = "`!`"
# Each program gets this error at its end, to show that rustc has got that far.
CANARY = "\nfn last() { ().canary(); }\n"
FENCED = re.compile(r"^ *```(\S*)\n(.*?)^ *```", re.M | re.S)
RUST_BLOCKS = {"rust", "rust,no_run", "rust,test_harness"}


def library_arguments():
    """The arguments with which cargo gives rustdoc this build of leasehold and its dependencies."""
    command = [*shlex.split(os.environ["CARGO_TEST"]), "--doc", "--verbose"]
    done = subprocess.run(command, env=os.environ | {"RUSTDOC": "true"}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    [call] = re.findall(r"Running `(true .*--crate-name leasehold .*)`", done.stderr)
    words = shlex.split(call)
    return [part for at, word in enumerate(words) if word in ("--extern", "-L") for part in words[at : at + 2]]


def blocks_of_pages():
    for path, text in release.files(*release.USER_DOCS).items():
        yield from ((path, code) for language, code in FENCED.findall(text) if language in RUST_BLOCKS)


def blocks_of_doc_comments():
    for path, text in release.files("src/*.rs").items():
        comments = "".join(re.findall(r"^ *//[/!] ?(.*\n)", text, re.M))
        yield from ((path, code) for language, code in FENCED.findall(comments) if language in ("", "no_run"))


def as_program(block):
    """Restores the lines that rustdoc hides. In a closure, a block may have items, statements and `?`."""
    code = re.sub(r"^ *#( |$)", "", block, flags=re.M)
    return f"fn main() {{ let _ = || {{\n{code}\n}}; }}\n"


def named_items(message):
    """The first list of names in an error, as in "missing: `a`, `b`", without their modules."""
    first = re.search(r"`[^`]+`(, `[^`]+`)*", message)
    return [name.rpartition("::")[2] for name in re.findall(r"`([\w:]+)`", first[0])] if first else []


class Code(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.libraries = library_arguments()
        cls.examples = release.files("examples/*.rs", "examples/*.sql")

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def write(self, path, text):
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text.replace(ABSENT_TRAIT, ""), "utf-8")

    def assert_compiles(self, path, origin, mode="--test"):
        """The changelog can excuse an error by the items that it names. If it names none, `origin` stands for it."""
        root = (self.folder / path).with_name("checked.rs")
        root.write_text((self.folder / path).read_text("utf-8") + CANARY, "utf-8")
        options = ["--edition=2024", "--crate-name=old", "--emit=metadata", "--error-format=json", "--cap-lints=allow"]
        command = ["rustc", root, mode, *options, "--out-dir", self.folder, *self.libraries]
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
        # The others only count the errors, or say that rustc has failed without reading the code.
        errors = [it for it in map(json.loads, done.stderr.splitlines()) if it["level"] == "error" and it["spans"]]

        if any(ABSENT_CRATES.intersection(named_items(error["message"])) for error in errors):
            errors = [error for error in errors if NEVER_TYPE not in error["rendered"]]

        with self.subTest(origin):
            reported = set()
            for error in errors:
                names = set(named_items(error["message"]) or [origin]) - ABSENT_CRATES
                self.assertEqual(release.unexcused(names - {"canary"}), [], f"{release.ADVICE}\n{error['rendered']}")
                reported |= names
            self.assertTrue(reported, f"rustc has stopped early:\n{done.stderr}")

    def test_the_examples_compile(self):
        for path, text in self.examples.items():
            self.write(path, text)
        roots = [path for path, text in self.examples.items() if "fn main(" in text or path.endswith("/lib.rs")]
        self.assertIn("examples/archive/src/main.rs", roots)
        for path in roots:
            self.assert_compiles(path, path)

        # A user replaces the archive's line.rs with one of these. The archive's tests are for the original.
        for path, text in release.files("examples/archive/lines/*.rs").items():
            self.write("examples/archive/src/line.rs", text)
            self.assert_compiles("examples/archive/src/main.rs", path, mode="--crate-type=bin")

    def test_the_code_of_the_docs_compiles(self):
        blocks = [*blocks_of_pages(), *blocks_of_doc_comments()]
        self.assertLessEqual({"README.md", "src/lib.rs"}, dict(blocks).keys())
        examples = "".join("".join(self.examples.values()).split())
        for path, code in blocks:
            # An excerpt of an example may not compile alone.
            if "".join(code.split()) not in examples:
                self.write("block.rs", as_program(code))
                self.assert_compiles("block.rs", path)
