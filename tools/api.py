"""Lists the public API in docs/api.txt, or tells where that list is no longer true (--check).

What is public is rustdoc's word (its JSON, which `make rustdoc` writes into the folder that is the first argument);
how it reads is the source's. So the list is the same with every compiler, and shows what a change does to users.
"""

import difflib
import json
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LIST = ROOT / "docs" / "api.txt"
CRATE = "leasehold"

HEAD = """\
The public API of the crate, with all features. `make api` writes this list, and `make test-all` checks it: what changes
here changes for users, and belongs into CHANGELOG.md.

"""

# Impls that say nothing: every type has them or not by what it is made of.
SILENT = {"StructuralPartialEq"}


def by_macro(item: dict) -> str:
    """What a macro has written, of which the source has no more than the macro's call."""
    (kind, what) = next(iter(item["inner"].items()))
    match kind:
        case "struct" | "enum":
            return f"pub {kind} {item['name']}"
        case "struct_field":
            return f"pub {item['name']}: {type_name(what)}"
        case "function":
            return f"pub fn {item['name']}(…)"
    return ""


def type_name(of: dict) -> str:
    (kind, what) = next(iter(of.items()))
    if kind != "resolved_path":
        return str(what)
    arguments = ((what["args"] or {}).get("angle_bracketed") or {"args": []})["args"]
    inner = ", ".join(type_name(argument["type"]) for argument in arguments if "type" in argument)
    name = what["path"].split("::")[-1]
    return f"{name}<{inner}>" if inner else name


class Api:
    def __init__(self, docs: dict):
        self.index = {str(key): item for key, item in docs["index"].items()}
        self.root = self.index[str(docs["root"])]
        self.lines: list[str] = []
        self.seen: dict[str, str] = {}
        self.files: dict[str, list[str]] = {}

    def listed(self) -> str:
        self.module(self.root, CRATE)
        return HEAD + "\n".join(self.lines) + "\n"

    def item(self, key) -> dict | None:
        return self.index.get(str(key))

    def source(self, item: dict) -> str:
        """The item as it is written, on one line, without comments and attributes."""
        span = item["span"]
        if span is None:
            return ""
        name = span["filename"]
        if name not in self.files:
            self.files[name] = (ROOT / name).read_text().splitlines()
        # Whole lines: nothing shares its line with another, and compilers count columns from 0 or from 1.
        lines = self.files[name][span["begin"][0] - 1 : span["end"][0]]
        text = re.sub(r"//.*", "", "\n".join(lines))
        text = re.sub(r"#\[[^\]]*\]", "", text)
        text = re.sub(r"\s+", " ", text).strip().replace("( ", "(").replace(", )", ")").replace(", }", " }")
        return by_macro(item) if re.match(r"\w+!", text) else text

    def head(self, item: dict, ends: str = "{") -> str:
        """The item up to its body."""
        text = re.split(f"[{re.escape(ends)}]", self.source(item), maxsplit=1)[0]
        return text.rstrip(" ;,")

    def module(self, module: dict, path: str) -> None:
        inner = []
        for key in module["inner"]["module"]["items"]:
            item = self.item(key)
            (kind, what), name = next(iter(item["inner"].items())), item["name"]
            if kind == "use":
                target = self.item(what["id"]) if what["id"] is not None else None
                if target is None:
                    self.lines.append(f"{path}::{what['name']}: pub use {what['source']}")
                    continue
                item, name = target, what["name"]
            inner.append((name, item))
        # Modules last: what stands at the top has its place there.
        inner.sort(key=lambda found: ("module" in found[1]["inner"], found[0]))
        for name, item in inner:
            self.one(item, f"{path}::{name}")

    def one(self, item: dict, path: str) -> None:
        if (first := self.seen.setdefault(str(item["id"]), path)) != path:
            self.lines.append(f"{path} = {first}")
            return
        (kind, what) = next(iter(item["inner"].items()))
        if kind == "module":
            self.module(item, path)
            return
        ends = {"struct": "{(;", "constant": ";"}.get(kind, "{")
        is_open = "non_exhaustive" in str(item["attrs"])
        self.lines.append(f"{path}: {'#[non_exhaustive] ' * is_open}{self.head(item, ends)}")
        for member in self.members(kind, what):
            self.lines.append(f"    {member}")

    def members(self, kind: str, what: dict) -> list[str]:
        keys = []
        if kind == "struct" and isinstance(what["kind"], dict):
            fields = what["kind"].get("plain", {}).get("fields") or what["kind"].get("tuple") or []
            keys = [key for key in fields if key is not None]
        elif kind == "enum":
            return [self.source(it).rstrip(",") for it in map(self.item, what["variants"])] + self.impls(what)
        elif kind == "trait":
            return [self.head(it) for it in map(self.item, what["items"])]
        shown = [self.source(it).rstrip(",") for it in map(self.item, keys) if it]
        return shown + self.impls(what)

    def impls(self, what: dict) -> list[str]:
        methods, derived, traits = [], set(), set()
        for found in map(self.item, what.get("impls", [])):
            if found is None:
                continue
            block = found["inner"]["impl"]
            if block["is_synthetic"] or block["blanket_impl"]:
                continue
            if block["trait"] is None:
                methods += [self.head(it) for it in map(self.item, block["items"])]
            elif (text := self.head(found)).startswith("impl"):
                traits.add(text)
            else:
                derived.add(block["trait"]["path"].split("::")[-1])
        derived -= SILENT
        return methods + ([f"derives {', '.join(sorted(derived))}"] if derived else []) + sorted(traits)


def main() -> int:
    listed = Api(json.loads((Path(sys.argv[1]) / f"{CRATE}.json").read_text())).listed()
    if "--check" not in sys.argv[1:]:
        LIST.write_text(listed)
        return 0
    kept = LIST.read_text() if LIST.exists() else ""
    if listed == kept:
        return 0
    changes = difflib.unified_diff(kept.splitlines(), listed.splitlines(), "docs/api.txt", "the source", "", "", 1, "")
    print("\n".join(changes))
    print("The public API has changed. If that is meant, `make api` lists it anew, and CHANGELOG.md tells users.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
