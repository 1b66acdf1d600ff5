"""Replaces functions of a library, and refuses to if the library has changed them."""

import hashlib
import inspect
import pkgutil
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .. import EmulatorError

Function = Callable[..., Any]


def digest_of(function: Function) -> str:
    return hashlib.sha256(inspect.getsource(function).encode()).hexdigest()[:12]


@dataclass(frozen=True)
class Patch:
    """The replacement gets the original as its first argument. Its name and docstring are the patch's name and reason.

    `target` is `module:function` or `module:Class.method`, and `digest` identifies the source that was reviewed.
    """

    target: str
    digest: str
    replacement: Function

    def apply(self) -> None:
        module, _, path = self.target.partition(":")
        parent, _, name = path.rpartition(".")
        try:
            owner = pkgutil.resolve_name(f"{module}:{parent}")
            original = getattr(owner, name)
        except (ImportError, AttributeError) as error:
            raise self.outdated("no longer exists") from error
        if (found := digest_of(original)) != self.digest:
            raise self.outdated(f"has changed (its digest is {found}, not {self.digest})")

        def patched(*arguments: Any, **named: Any) -> Any:
            return self.replacement(original, *arguments, **named)

        setattr(owner, name, patched)
        # Modules that are loaded already may have imported the original by name.
        library = module.partition(".")[0]
        for loaded_name, loaded in list(sys.modules.items()):
            if loaded_name.startswith(f"{library}.") and vars(loaded).get(name) is original:
                setattr(loaded, name, patched)

    def outdated(self, problem: str) -> EmulatorError:
        return EmulatorError(
            f"the patch {self.replacement.__name__} is outdated: {self.target} {problem}. "
            f"Remove or adapt the patch, and update its digest. Its reason: {inspect.getdoc(self.replacement)}"
        )
