"""The template's parameters and outputs as TypeScript types. The construct deploys the template itself."""

import json
import textwrap

from .parameters import is_whole, kind, respelled, typed


def camel(name):
    return name[0].lower() + name[1:]


def member(name, parameters):
    parameter = parameters[name]
    lines = textwrap.wrap(respelled(parameter["Description"], parameters, camel), 110)
    if parameter.get("Default", "") != "":
        lines.append(f"@default {json.dumps(typed(parameter, parameter['Default']))}")
    values = {bool: "boolean", float: "number", str: "string"}[kind(parameter)]
    if "AllowedValues" in parameter and kind(parameter) is not bool:
        values = " | ".join(map(json.dumps, parameter["AllowedValues"]))
    comment = "".join(f"   * {line}\n" for line in lines)
    return f"  /**\n{comment}   */\n  readonly {camel(name)}{'?' if 'Default' in parameter else ''}: {values};\n"


def condition(node):
    """An assertion of a Rule, as an expression over the parameters' text in `p`."""
    match node:
        case {"Fn::Equals": [{"Ref": name}, str(value)]}:
            return f"p.{name} === {json.dumps(value)}"
        case {"Fn::Equals": [{"Ref": name}, {"Ref": other}]}:
            return f"p.{name} === p.{other}"
        case {"Fn::Not": [inner]}:
            return f"!({condition(inner)})"
        case {"Fn::And": parts}:
            return f"({' && '.join(map(condition, parts))})"
        case {"Fn::Or": parts}:
            return f"({' || '.join(map(condition, parts))})"
    raise NotImplementedError(f"tools/iac cannot translate {node} to TypeScript yet")


def rules(template):
    for rule in template["Rules"].values():
        for assertion in rule["Assertions"]:
            holds = assertion["Assert"]
            if "RuleCondition" in rule:
                holds = {"Fn::Or": [{"Fn::Not": [rule["RuleCondition"]]}, holds]}
            message = respelled(assertion["AssertDescription"], template["Parameters"], camel)
            yield f"  [\n    (p) => {condition(holds)},\n    {json.dumps(message)},\n  ],\n"


def types(template):
    members = "".join(member(name, template["Parameters"]) for name in template["Parameters"])
    outputs = "".join(f'\n  | "{name}"' for name in template["Outputs"])
    whole = "".join(f'  "{name}",\n' for name, parameter in template["Parameters"].items() if is_whole(parameter))
    return (f"export interface LeaseholdParameters {{\n{members}}}\n\nexport type LeaseholdOutput ={outputs};\n\n"
            f"/** Parameters that take no fraction. */\nexport const WHOLE_NUMBERS: string[] = [\n{whole}];\n\n"
            "/** The template's Rules: what must hold of the parameters, and the message if it does not. */\n"
            f"export const RULES: [(p: Record<string, string>) => boolean, string][] = [\n{''.join(rules(template))}];\n")
