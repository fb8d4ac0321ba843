"""A Griffe extension that turns the SDK's plain-text docstrings and field comments into Markdown."""

import gc
import re
from itertools import takewhile
from typing import Any

import griffe

# Griffe keeps the syntax trees of the whole package. At the default threshold, scanning them slows the build markedly.
gc.set_threshold(200_000)

# A heading such as "Args:", followed by indented "name: text" entries.
_ENTRY_LIST = re.compile(r"^(\S.*:)\n((?: {4}[\w*, ]+: .*\n?(?: {8}.*\n?)*)+)", re.MULTILINE)
_ENTRY = re.compile(r"^ {4}([\w*][\w*, ]*): ", re.MULTILINE)
# The value of a SyncClient method, such as `_blocking(Client.create)`.
_WRAPPER = re.compile(r"_\w+\((Client\.\w+)\)")


class MarkdownDocstrings(griffe.Extension):
    def on_instance(self, *, obj: griffe.Object, **_others: Any) -> None:
        if obj.docstring:
            obj.docstring.value = _ENTRY_LIST.sub(_as_bullets, obj.docstring.value)
        elif isinstance(obj, griffe.Attribute) and (wrapped := _WRAPPER.fullmatch(str(obj.value))):
            link = f"[`{wrapped[1]}`][raftsched.client.{wrapped[1]}]"
            obj.value, obj.docstring = None, griffe.Docstring(f"The blocking form of {link}.", parent=obj)
        elif obj.is_attribute and (comment := _comment_of(obj)):
            obj.docstring = griffe.Docstring(comment, parent=obj)


def _as_bullets(entries: re.Match[str]) -> str:
    return f"{entries[1]}\n\n" + _ENTRY.sub(r"* `\1`: ", entries[2]).replace("\n" + " " * 8, " ")


def _comment_of(field: griffe.Object) -> str:
    """The comment at the end of the field's line, or else the comment lines above it."""
    if not field.lineno:
        return ""
    *before, own = field.module.lines[: field.lineno]
    above = takewhile(lambda line: line.startswith("# "), map(str.strip, reversed(before)))
    trailing = own.removesuffix("  # released name").partition("  # ")[2]
    return trailing or " ".join(line.removeprefix("# ") for line in reversed(list(above)))
