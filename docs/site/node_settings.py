"""Generates the reference of node settings from the keys that a node reads and the options of `raftsched node`."""

import re
from collections.abc import Sequence
from itertools import groupby

import click
from setting_help import SETTINGS_WITHOUT_OPTION

from raftsched.cli.node.command import node
from raftsched.cli.node.settings import VARIABLES

_INTRODUCTION = """# Node settings

A node reads its settings from the TOML file that `--config` names, from environment variables, and from options. An
option overrides a variable, and a variable overrides the file. [Installing](../operating/install.md#settings) shows
how to write them.
"""
_TABLE_HEAD = "| Key, variable and option | Meaning |\n|---|---|"
# The options whose parameter is not named after its key.
_PARAMETERS = {
    "session_ttl": "session_ttl_ms",
    "alerts.allow_webhooks": "allow_webhooks",
    "alerts.secrets_dir": "alert_secrets_dir",
}


def page() -> str:
    """One table of settings for each table of the file. Raises KeyError for a setting that has no description."""
    settings = sorted(((keys, variable) for variable, (keys, _) in VARIABLES.items()), key=lambda one: one[0][:-1])
    lines = [_INTRODUCTION]
    for table, members in groupby(settings, key=lambda one: ".".join(one[0][:-1])):
        lines += [f"## `[{table}]`\n" if table else "## Top level\n", _TABLE_HEAD]
        lines += [_row(keys, variable) for keys, variable in members]
        lines.append("")
    return "\n".join(lines)


def _row(keys: Sequence[str], variable: str) -> str:
    option, default, meaning = _cells(".".join(keys))
    names = "<br>".join(filter(None, [f"**`{keys[-1]}`**", f"`{variable}`", option]))
    return f"| {names} | {meaning}{default and f' Default: {default}.'} |"


def _cells(key: str) -> tuple[str, str, str]:
    """The option, the default and the meaning of a setting."""
    if described := SETTINGS_WITHOUT_OPTION.get(key):
        return "", described.default and f"`{described.default}`", described.text
    options = {option.name: option for option in node.params if isinstance(option, click.Option)}
    option = options[_PARAMETERS.get(key, key.replace(".", "_"))]
    meaning, *default = re.split(r"\s*\[default: (.*)\]", option.help or "")
    return f"`{option.opts[0]}`", "".join(default), meaning
