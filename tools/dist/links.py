"""Turns links to files that are not packed into text that says where those files are."""

import posixpath
import re
from functools import partial

from . import ROOT, DistError, Files

FENCED = r"^ *```(?s:.*?)^ *```"
CODE = r"`[^`]*`"
# Code is matched too, so that what looks like a link inside it is passed over.
LINK = re.compile(
    rf"{FENCED}|{CODE}|!?\[(?P<text>(?:{CODE}|[^][`])*)\]\((?![a-z]+:)(?P<path>[^)#\s]*)(?:#(?P<anchor>[^)\s]+))?\)",
    re.MULTILINE,
)


def anchors(page: bytes) -> set[str]:
    """The ids that GitHub gives to a page's headings."""
    prose = re.sub(FENCED, "", page.decode(), flags=re.MULTILINE)
    titles = re.findall(r"^#+ (.+)", prose, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for title in titles}


def resolves(files: Files, path: str, anchor: str | None) -> bool:
    if path not in files:
        return any(name.startswith(f"{path}/") for name in files)
    return not anchor or not path.endswith(".md") or anchor in anchors(files[path])


def rewritten(files: Files, source: str, page: str, link: re.Match[str]) -> str:
    if link["text"] is None:
        return link[0]
    path = posixpath.normpath(posixpath.join(posixpath.dirname(page), link["path"])) if link["path"] else page
    if resolves(files, path, link["anchor"]):
        return link[0]
    if not (ROOT / path).exists():
        raise DistError(f"{page} links to {path}, which does not exist: correct the link")
    if f"/{path}".endswith(f"/{link['text'].strip('`/')}"):
        return f"`{path}` (in {source})"
    return f"{link['text']} (`{path}` in {source})"


def without_dead_links(files: Files, source: str) -> Files:
    """`source` tells the reader where the other files are, such as "a checkout"."""
    pages = {name: content.decode() for name, content in files.items() if name.endswith(".md")}
    return files | {
        page: LINK.sub(partial(rewritten, files, source, page), text).encode() for page, text in pages.items()
    }
