"""Writes a zip for each function, a bundle for each tool, and SHA256SUMS. The bundles deploy the first function."""

import argparse
import subprocess
import sys
from pathlib import Path

from . import DistError, Files, version
from .binaries import Binary, read_binary, read_function
from .bundle import deployments, from_checkout, tar_archive, with_checksums, write, zip_archive
from .notices import linked_packages, render_notices


def release_files(functions: list[Binary], tools: list[Binary], features: str = "") -> Files:
    for option, binaries in ("--function", functions), ("--tool", tools):
        if len({binary.target for binary in binaries}) < len(binaries):
            raise DistError(f"{option} names two binaries for the same platform: give one for each")
    tag = version()
    notices = render_notices(linked_packages({binary.target for binary in functions + tools}, features))
    licences = from_checkout("LICENSE-*") | {"THIRD-PARTY-NOTICES.txt": notices.encode()}
    zips = [zip_archive(licences | {"bootstrap": function.content}) for function in functions]
    files = {f"shard-processor-{tag}-{function.arch}.zip": it for function, it in zip(functions, zips, strict=True)}
    common = licences | deployments(functions[0], zips[0])
    for tool in tools:
        name = f"leasehold-{tag}-{tool.arch}-{tool.system}"
        files[f"{name}.tar.gz"] = tar_archive(name, with_checksums(common | {"leasehold": tool.content}))
    return with_checksums(files)


def main() -> None:
    parser = argparse.ArgumentParser(prog="dist", description=__doc__)
    parser.add_argument("--function", type=Path, nargs="+", required=True, help="builds of shard-processor")
    parser.add_argument("--tool", type=Path, nargs="+", required=True, help="builds of leasehold")
    parser.add_argument("--features", default="", help="further features of the function, for the notices")
    parser.add_argument("--output", type=Path, required=True, help="the folder to write to")
    arguments = parser.parse_args()
    try:
        functions = [read_function(path) for path in arguments.function]
        files = release_files(functions, [read_binary(path) for path in arguments.tool], arguments.features)
        write(arguments.output, files)
    except (DistError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"dist: {error}")
    for name, content in files.items():
        print(f"{arguments.output / name}: {len(content):,} bytes")
    print(f"The bundles deploy the function for {functions[0].lambda_architecture}.")


if __name__ == "__main__":
    main()
