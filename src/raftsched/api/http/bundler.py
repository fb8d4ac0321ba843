"""Bundles the dashboard's ES modules into one file, because some 90 requests to a busy node would delay the page.

Each module becomes a function that returns its exports. This works for named imports without cycles, and for exported
constants, functions and classes. Any other form is refused.
"""

import posixpath
import re
from collections.abc import Mapping
from graphlib import TopologicalSorter

_IMPORT = re.compile(r'^import (\{(?:\s*\w+,)*\s*\w*\s*\}) from "(\.[^"]+)";', re.MULTILINE)
_EXPORT = re.compile(r"^export (?=(?:const|class|function|async function) (\w+))", re.MULTILINE)
_OTHER_FORM = re.compile(r"^(import|export)\b.*", re.MULTILINE)


def join_modules(sources: Mapping[str, str]) -> str:
    """Returns the bundle of `sources`, which maps paths to source text.

    Raises ValueError for an import cycle or an unsupported form.
    """
    imports = {path: [_target(path, line) for line in _IMPORT.finditer(text)] for path, text in sources.items()}
    parts = (_as_function(path, sources[path]) for path in TopologicalSorter(imports).static_order())
    return "\n".join(["const $modules = {};", *parts])


def _target(path: str, line: re.Match[str]) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), line[2]))


def _as_function(path: str, text: str) -> str:
    body = _IMPORT.sub(lambda line: f'const {line[1]} = $modules["{_target(path, line)}"];', _EXPORT.sub("", text))
    if other := _OTHER_FORM.search(body):
        raise ValueError(f"{path} cannot be joined because of this line: {other[0]}")
    return f'$modules["{path}"] = (() => {{\n{body}\nreturn {{ {", ".join(_EXPORT.findall(text))} }};\n}})();\n'
