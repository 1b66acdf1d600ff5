"""Reads a binary's platform from its header, so that no file is named or deployed for the wrong one."""

import re
from dataclasses import dataclass
from pathlib import Path

from . import DistError

ELF_64_LITTLE_ENDIAN = b"\x7fELF\x02\x01"
ELF_MACHINES = {62: "x86_64", 183: "aarch64"}
MACH_O_64_LITTLE_ENDIAN = b"\xcf\xfa\xed\xfe"
MACH_O_CPUS = {0x01000007: "x86_64", 0x0100000C: "aarch64"}
# Lambda's runtime provided.al2023 has glibc 2.34.
LAMBDA_GLIBC_MINOR = 34


@dataclass(frozen=True)
class Binary:
    content: bytes
    arch: str
    system: str

    @property
    def target(self) -> str:
        """Rust's name for the platform."""
        return f"{self.arch}-{'unknown-linux-gnu' if self.system == 'linux' else 'apple-darwin'}"

    @property
    def lambda_architecture(self) -> str:
        return "arm64" if self.arch == "aarch64" else self.arch


def read_binary(path: Path) -> Binary:
    content = path.read_bytes()
    if content.startswith(ELF_64_LITTLE_ENDIAN) and (arch := ELF_MACHINES.get(little_endian(content[18:20]))):
        return Binary(content, arch, "linux")
    if content.startswith(MACH_O_64_LITTLE_ENDIAN) and (arch := MACH_O_CPUS.get(little_endian(content[4:8]))):
        return Binary(content, arch, "macos")
    raise DistError(f"{path} is not a Linux or macOS binary for x86_64 or arm64: give the binary, not an archive")


def read_function(path: Path) -> Binary:
    """Refuses a function that would deploy and then fail to start."""
    binary = read_binary(path)
    if binary.system != "linux":
        raise DistError(f"{path} is for {binary.system}, but Lambda runs Linux: build it with `make function`")
    needed = max(map(int, re.findall(rb"\0GLIBC_2\.(\d+)", binary.content)), default=0)
    if needed > LAMBDA_GLIBC_MINOR:
        raise DistError(
            f"{path} needs glibc 2.{needed}, but Lambda has 2.{LAMBDA_GLIBC_MINOR}: build it with `make function`"
        )
    return binary


def little_endian(field: bytes) -> int:
    return int.from_bytes(field, "little")
