"""A template's parameters in a language that has numbers and booleans."""

import re


def kind(parameter):
    if parameter.get("AllowedValues") == ["true", "false"]:
        return bool
    return {"Number": float, "String": str}[parameter["Type"]]


def is_list(parameter):
    return "separated by commas" in parameter["Description"]


def is_whole(parameter):
    """Whether the function or Lambda refuses a fraction, which CloudFormation's numbers may have."""
    return "MaxValue" in parameter and isinstance(parameter["MinValue"], int)


def typed(parameter, value):
    """A value of a parameter, which CloudFormation treats as text whatever its type."""
    if kind(parameter) is float:
        return int(value) if float(value).is_integer() else float(value)
    return value == "true" if kind(parameter) is bool else str(value)


def respelled(text, names, spell):
    """Prose with parameters named as the language names them. A word that begins a sentence is only a word."""
    def replace(match):
        is_prose = match[0].istitle() and text[:match.start()][-2:] in ("", ". ")
        return match[0] if is_prose else spell(match[0])

    return re.sub(rf"\b({'|'.join(names)})\b", replace, text)
