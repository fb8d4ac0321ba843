"""A Griffe extension that turns the SDK's plain-text docstrings and field comments into Markdown.

It leaves out every member whose docstring or comment begins with "Internal".
"""

import gc
import re
from itertools import takewhile
from typing import Any

import griffe

from raftsched import client

# Griffe keeps the syntax trees of the whole package. At the default threshold, scanning them slows the build markedly.
gc.set_threshold(200_000)

# A heading such as "Args:", followed by indented "name: text" entries.
_ENTRY_LIST = re.compile(r"^(\S.*:)\n((?: {4}[\w*, ]+: .*\n?(?: {8}.*\n?)*)+)", re.MULTILINE)
_ENTRY = re.compile(r"^ {4}([\w*][\w*, ]*): ", re.MULTILINE)
# The value of a SyncClient method, such as `_blocking(Client.create)`.
_WRAPPER = re.compile(r"_\w+\((Client\.\w+)\)")
# Users get instances of these classes, and never call their constructors.
_MADE_BY_THE_SDK = ("Context", "Sent", "Task")
# The labels of the attributes that are documented like methods.
_OWN_SECTION = {"property", "wrapper"}


class MarkdownDocstrings(griffe.Extension):
    def on_instance(self, *, obj: griffe.Object, **_others: Any) -> None:
        if obj.docstring:
            obj.docstring.value = _ENTRY_LIST.sub(_as_bullets, obj.docstring.value)
        elif isinstance(obj, griffe.Attribute) and (wrapped := _WRAPPER.fullmatch(str(obj.value))):
            link = f"[`{wrapped[1]}`][raftsched.client.{wrapped[1]}]"
            obj.value, obj.docstring = None, griffe.Docstring(f"The blocking form of {link}.", parent=obj)
            obj.labels.add("wrapper")
        elif obj.is_attribute and (comment := _comment_of(obj)):
            obj.docstring = griffe.Docstring(comment, parent=obj)

    def on_class(self, *, cls: griffe.Class, **_others: Any) -> None:
        """Drops internals, and lists fields and enum values in the class's docstring instead of in a section each."""
        cls.bases = [base for base in cls.bases if not str(base).startswith("_")]
        bullets = []
        for name, member in list(cls.members.items()):
            text = member.docstring.value if member.docstring else ""
            if text.startswith("Internal") or (name == "__init__" and cls.name in _MADE_BY_THE_SDK):
                cls.del_member(name)
            elif isinstance(member, griffe.Attribute) and not (name.startswith("_") or member.labels & _OWN_SECTION):
                if member.value and "class-attribute" not in member.labels:
                    # The expression that the constructor assigns is internal.
                    member.value = None
                if cls.name not in client.__all__:
                    # It may be a base of App or Client, which inherit members but not docstrings.
                    continue
                cls.del_member(name)
                # A dataclass's signature already shows its fields.
                if text or "dataclass" not in cls.labels:
                    bullets.append(_bullet(member, text))
        if bullets:
            introduction = cls.docstring.value if cls.docstring else ""
            cls.docstring = griffe.Docstring("\n".join([introduction, "\nAttributes:\n", *bullets]), parent=cls)


def _bullet(attribute: griffe.Attribute, text: str) -> str:
    declaration = f"{attribute.name}: {attribute.annotation}" if attribute.annotation else attribute.name
    # An enum's value only repeats its name.
    if attribute.value and not attribute.name.isupper():
        declaration += f" = {attribute.value}"
    return f"* `{declaration}` {' '.join(text.split())}"


def _as_bullets(entries: re.Match[str]) -> str:
    return f"{entries[1]}\n\n" + _ENTRY.sub(r"* `\1`: ", entries[2]).replace("\n" + " " * 8, " ")


def _comment_of(field: griffe.Object) -> str:
    """The comment at the end of the field's line, or else the comment lines above it."""
    if not field.lineno:
        return ""
    *before, own = field.module.lines[: field.lineno]
    above = takewhile(lambda line: line.startswith("# "), map(str.strip, reversed(before)))
    trailing = own.partition("  # ")[2]
    return trailing or " ".join(line.removeprefix("# ") for line in reversed(list(above)))
