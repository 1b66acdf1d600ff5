"""tools/frozen.py rebuilds each released template exactly, and stores a new release as little more than its changes."""

import shutil
import tempfile
import unittest
from pathlib import Path

from account import HERE
from frozen import PROJECT, ROOT, STACK, Frozen, FrozenError


def texts(folder: Path) -> dict[str, str]:
    """Every frozen template and Terraform file, by its name."""
    files = [*folder.rglob(f"{STACK}*"), *folder.rglob("*.tf*")]
    names = {file.relative_to(folder).as_posix().removesuffix(".patch") for file in files}
    frozen = Frozen(folder)
    return {name: frozen.read(name) for name in names}


class Patches(unittest.TestCase):
    def setUp(self) -> None:
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        self.folder = Path(home.name, "frozen")
        shutil.copytree(HERE, self.folder, ignore=shutil.ignore_patterns("stored", "__pycache__"))

        self.checkout = Path(home.name, "checkout")
        (self.checkout / PROJECT).parent.mkdir(parents=True)
        self.next = {path: f"# A change, é\n{(ROOT / path).read_text('utf-8')}" for path in (STACK, PROJECT)}
        for path, text in self.next.items():
            (self.checkout / path).write_text(text, "utf-8")

    def whole_stacks(self) -> list[str]:
        return [file.parent.name for file in self.folder.glob(f"v*/{STACK}")]

    def test_versions_are_ordered_by_their_numbers(self) -> None:
        releases = Frozen(self.folder).releases(STACK)
        known = ["d62953f", "v0.1.2", "v0.1.9", "v0.1.10"]
        self.assertEqual([release for release in releases if release in known], known)

    def test_a_new_release_keeps_every_text_and_patch_and_has_the_only_whole_stack(self) -> None:
        before = texts(self.folder)
        patches = {file: file.read_bytes() for file in self.folder.rglob("*.patch")}
        Frozen(self.folder).add("v99.0.0", self.checkout)

        self.assertEqual(texts(self.folder), before | {f"v99.0.0/{path}": text for path, text in self.next.items()})
        self.assertEqual({file: file.read_bytes() for file in patches}, patches)
        self.assertEqual(self.whole_stacks(), ["v99.0.0"])
        self.assertFalse((self.folder / "v99.0.0" / PROJECT).exists())

    def test_a_release_is_frozen_only_once(self) -> None:
        before = texts(self.folder)
        with self.assertRaisesRegex(FrozenError, "frozen already"):
            Frozen(self.folder).add("v0.1.3", self.checkout)
        self.assertEqual(texts(self.folder), before)

    def test_an_edit_of_a_base_is_noticed(self) -> None:
        [newest] = self.whole_stacks()
        with (self.folder / newest / STACK).open("a") as file:
            file.write("# An edit\n")
        with self.assertRaisesRegex(FrozenError, "does not give the released file"):
            Frozen(self.folder).read(f"v0.1.3/{STACK}")

    def test_an_edit_of_a_patch_is_noticed(self) -> None:
        patch = self.folder / f"v0.1.3/{PROJECT}.patch"
        text = patch.read_text("utf-8")
        for edited in text.replace("\n+#", "\n+# An edit", 1), text.replace("SHA-256", "Checksum"):
            patch.write_text(edited, "utf-8")
            with self.assertRaisesRegex(FrozenError, "does not give the released file"):
                Frozen(self.folder).read(f"v0.1.3/{PROJECT}")
