"""Shows which HTTP version the function negotiated with each host, as it logged it."""

from collections.abc import Iterable, Mapping
from typing import Any

# Logged by src/aws/http/connect.rs, once per host and process.
MESSAGE = "negotiated HTTP protocol"


def describe(log: Iterable[Mapping[str, Any]]) -> list[str]:
    """One line for each host and protocol in the function's log."""
    found = {(line["host"], protocol(line)) for line in log if line.get("message") == MESSAGE}
    width = max((len(host) for host, _ in found), default=0)
    lines = [f"  {host:{width}}  {text}" for host, text in sorted(found)]
    return ["Negotiated protocols", *(lines or ["  none: the function logged no TLS connection"])]


def protocol(line: Mapping[str, Any]) -> str:
    limit = f", at most {line['max_streams']} streams per connection" if "max_streams" in line else ""
    return f"{line['protocol']}{limit}"
