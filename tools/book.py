"""Lays out the repository's Markdown pages for mdBook (`make book`).

The pages are written to be read in the repository, so they link to source files and to READMEs outside docs/. mdBook
wants one source directory and copies all that is in it. This copies only the pages of docs/SUMMARY.md and their
pictures, and points every other link at the file in this checkout.
"""

import os
import re
import shutil
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SUMMARY = ROOT / "docs/SUMMARY.md"
PICTURES = {".svg", ".png"}

FENCED = r"^ *```(?s:.*?)^ *```"
# Code is matched first, so that what looks like a link inside it is passed over.
LINK = re.compile(FENCED + r"|`[^`]*`|(?P<before>\]\(|^\[[^\]\n]+\]: +)(?![a-z]+:)(?P<target>[^)\s]+)", re.M)


def resolve(page, target):
    """The file and the anchor that a link on this page leads to."""
    path, _, anchor = target.partition("#")
    return (page.parent / path).resolve() if path else page, anchor


def links(page):
    """The file and the anchor of each relative link on a page."""
    return [resolve(page, link["target"]) for link in LINK.finditer(page.read_text("utf-8")) if link["target"]]


def chapters():
    """The pages of the book."""
    return [file for file, _ in links(SUMMARY)]


def place(file):
    """Where a file goes in the book. mdBook renames a README to index, but not the links to it."""
    if file == SUMMARY:
        return Path(file.name)
    return (file.with_name("index.md") if file.name == "README.md" else file).relative_to(ROOT)


def relinked(page, text):
    """The text of a page, with links that work in the book."""
    pages = chapters()

    def moved(link):
        if not link["target"]:
            return link[0]
        file, anchor = resolve(page, link["target"])
        if file / "README.md" in pages:
            file /= "README.md"
        if file in pages or file.suffix in PICTURES:
            target = os.path.relpath(place(file), place(page).parent)
        else:
            target = file.as_uri()
        return link["before"] + target + (anchor and f"#{anchor}")

    return LINK.sub(moved, text)


def lay_out(source):
    """Fills mdBook's source directory anew."""
    files = {}
    for page in [SUMMARY, *chapters()]:
        files[page] = relinked(page, page.read_text("utf-8")).encode()
        files |= {file: file.read_bytes() for file, _ in links(page) if file.suffix in PICTURES}
    shutil.rmtree(source, ignore_errors=True)
    for file, content in files.items():
        copy = source / place(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)


if __name__ == "__main__":
    lay_out(ROOT / "out/book-source")
