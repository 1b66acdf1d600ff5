"""What the server has observed, as a file of JSON lines that the server appends to and its parent reads."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

# allowed, denied: role, action, resource. Each distinct call that is allowed is recorded once.
# invoked: function, event. An invocation by a schedule or a rule.
# started: function, pid. A process of a function with a `provided` runtime.
Kind = Literal["allowed", "denied", "invoked", "started"]


@dataclass(frozen=True)
class Journal:
    logs: Path

    @property
    def path(self) -> Path:
        return self.logs / "journal.jsonl"

    def record(self, kind: Kind, **fields: object) -> None:
        with self.path.open("ab", buffering=0) as file:
            file.write(json.dumps({"kind": kind, **fields}).encode() + b"\n")

    def entries(self, kind: Kind) -> list[dict[str, Any]]:
        # The last part is empty, or still being written.
        lines = self.path.read_bytes().split(b"\n")[:-1] if self.path.exists() else []
        return [entry for entry in map(json.loads, lines) if entry["kind"] == kind]
