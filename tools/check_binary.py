"""Checks that the function which `make build` made is for arm64, has the released features, and is within its size budget.

check_binary.py FILE [FEATURES]. The budget is for the default and the released features, so further ones lift it.
"""

import sys
from pathlib import Path

MAX_BYTES = 16_000_000
ELF_64_LITTLE_ENDIAN = b"\x7fELF\x02\x01"
EM_AARCH64 = 183
# Even a stripped binary names the source files of its crates, for the messages of panics.
RELEASED_FEATURES = {"dynamodb-streams": b"/aws-sdk-dynamodbstreams", "otel": b"/opentelemetry_sdk"}


def further(features):
    return ",".join(name for name in features.split(",") if name not in ("", *RELEASED_FEATURES))


def problem(binary, features=""):
    """What is wrong with these bytes, or None."""
    if not binary.startswith(ELF_64_LITTLE_ENDIAN) or int.from_bytes(binary[18:20], "little") != EM_AARCH64:
        return "is not an ELF file for arm64: check Architectures in template.yaml"
    for feature, crate in RELEASED_FEATURES.items():
        if crate not in binary:
            return f"lacks the feature {feature}: check that cargo-lambda reads CargoLambda.toml"
    if len(binary) > MAX_BYTES and not further(features):
        return f"has {len(binary):,} bytes, over the budget of {MAX_BYTES:,}: check new dependencies and the release profile"
    return None


if __name__ == "__main__":
    path, features = Path(sys.argv[1]), further(",".join(sys.argv[2:]))
    if found := problem(path.read_bytes(), features):
        sys.exit(f"{path} {found}")
    print(f"{path}: arm64, {path.stat().st_size:,} bytes" + (f" with {features}" if features else f" of at most {MAX_BYTES:,}"))
