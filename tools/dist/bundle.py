"""The files of a bundle, and their archives. Equal inputs give equal bytes, so that Terraform sees no false change."""

import gzip
import hashlib
import io
import subprocess
import tarfile
import tempfile
import zipfile
from pathlib import Path

from . import ROOT, DistError, Files, replace_once, version
from .binaries import Binary
from .links import without_dead_links
from .readme import GUIDE, bundle_readme

EXECUTABLES = {"bootstrap", "leasehold"}
MANUAL = ("README.md", "CHANGELOG.md", "SECURITY.md", "docs/**/*.md", "docs/**/*.svg", "docs/api.txt", "deploy/*/*.md")
# By suffix and depth, which leaves out whatever was built or configured in these folders.
EXAMPLES = (
    "deploy/cargo-lambda/*.json",
    "events/*.json",
    "examples/*.md",
    "examples/*.ndjson",
    "examples/*/requirements.txt",
    "examples/*/template.yaml",
    "examples/archive/*.yaml",
    "examples/archive/lines/*.rs",
    "examples/archive/src/*.rs",
    *(f"examples/*/*.{suffix}" for suffix in ("md", "mjs", "py", "rs")),
)
# docs/guides/cost.md runs it.
SCRIPTS = ("tools/cost.py",)
CDK_README = "deploy/cdk/README.md"
# 1980-01-02. Tools that zip a folder refuse files from before 1980.
MODIFIED_AT = 315_619_200


def from_checkout(*patterns: str) -> Files:
    paths = (path for pattern in patterns for path in ROOT.glob(pattern))
    return {path.relative_to(ROOT).as_posix(): path.read_bytes() for path in paths}


def template(function: Binary) -> bytes:
    """template.yaml with the zip as its code, and no build step."""
    content = (ROOT / "template.yaml").read_bytes()
    for pattern, replacement in [
        (r"^ +BuildMethod: .+\n +BuildProperties:\n +Binary: .+\n", ""),
        (r"CodeUri: \.$", "CodeUri: function.zip"),
        (r"Architectures: \[arm64\]", f"Architectures: [{function.lambda_architecture}]"),
    ]:
        content = replace_once(content, pattern, replacement, "template.yaml")
    return content


def terraform_module(function: Binary, function_zip: bytes) -> Files:
    files, main = from_checkout("deploy/terraform/*.tf"), "deploy/terraform/main.tf"
    files[main] = replace_once(files[main], r'= \["arm64"\]', f'= ["{function.lambda_architecture}"]', main)
    return files | {"deploy/terraform/function.zip": function_zip}


def cdk_sources(bundled: Files) -> Files:
    """The library is installed away from the bundle, so its README can link to none of the bundle's files."""
    readme = without_dead_links({CDK_README: bundled[CDK_README]}, source="the bundle")
    return from_checkout("LICENSE-*", "deploy/cdk/*.ts", "deploy/cdk/*.json") | readme


def cdk_library(bundled: Files) -> Files:
    """Packs a copy of deploy/cdk, with the bundle's template and function in it."""
    code = {"template.yaml": bundled["template.yaml"], "deploy/cdk/function.zip": bundled["function.zip"]}
    with tempfile.TemporaryDirectory() as folder:
        write(Path(folder), cdk_sources(bundled) | code)
        package = Path(folder, "deploy/cdk")
        for arguments in ["ci", "--ignore-scripts", "--no-audit", "--no-fund"], ["pack"]:
            command = ["npm", *arguments, "--loglevel=warn"]
            done = subprocess.run(command, cwd=package, check=False, stdout=subprocess.PIPE, text=True)
            # `npm pack` runs tsc, which prints its errors to standard output.
            if done.returncode:
                raise DistError(f"`npm {arguments[0]}` ended with status {done.returncode}:\n{done.stdout}")
        [packed] = package.glob("*.tgz")
        return {packed.name: packed.read_bytes()}


def deployments(function: Binary, function_zip: bytes) -> Files:
    """Everything in a bundle that is the same on every platform. Paths are the checkout's, as the manual has them."""
    sam = {"template.yaml": template(function), "function.zip": function_zip}
    files = from_checkout("LICENSE-*", *MANUAL, *EXAMPLES, *SCRIPTS) | sam | terraform_module(function, function_zip)
    files["README.md"] = bundle_readme(files["README.md"], files[GUIDE], version())
    files = without_dead_links(files, source="a checkout")
    return files | cdk_library(files)


def with_checksums(files: Files) -> Files:
    lines = (f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in sorted(files.items()))
    return files | {"SHA256SUMS": "".join(lines).encode()}


def mode(name: str) -> int:
    return 0o755 if name in EXECUTABLES else 0o644


def zip_archive(files: Files) -> bytes:
    with zipfile.ZipFile(buffer := io.BytesIO(), "w") as archive:
        for name, content in sorted(files.items()):
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100000 | mode(name)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return buffer.getvalue()


def tar_archive(folder: str, files: Files) -> bytes:
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size, entry.mode, entry.mtime = len(content), mode(name), MODIFIED_AT
            archive.addfile(entry, io.BytesIO(content))
    return gzip.compress(buffer.getvalue(), compresslevel=6, mtime=0)


def write(folder: Path, files: Files) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
