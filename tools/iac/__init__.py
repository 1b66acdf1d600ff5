"""Derives the Terraform module, the CDK construct's types and the Rust project's template from template.yaml, the only
definition of the stack."""

from pathlib import Path

from samtranslator.yaml_helper import yaml_parse

from . import cdk, project, terraform

ROOT = Path(__file__).resolve().parents[2]
NOTICE = "Generated from template.yaml by `make iac`. Edit the template, which also gives the reasons."


def generated():
    """The text of each generated file, by its path."""
    source = (ROOT / "template.yaml").read_text()
    template = yaml_parse(source)
    files = {f"terraform/{name}": f"# {NOTICE}\n\n{text}" for name, text in terraform.Module(template).files().items()}
    files["cdk/parameters.ts"] = f"// {NOTICE}\n\n{cdk.types(template)}"
    of_project = {ROOT / "examples/rust-handler/template/template.yaml": project.liquid(source, NOTICE)}
    return {ROOT / "deploy" / name: text for name, text in files.items()} | of_project
