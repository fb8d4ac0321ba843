"""Turns the comments of the .proto files into OpenAPI descriptions, replacing field names by their JSON keys."""

import re
from importlib import import_module
from typing import Any

from raftsched.api.http.mapping.scalars import Field, enum_names
from raftsched.api.http.mapping.shapes import RENAMED

# These fields occur in many messages, and mostly have no comment in the .proto files.
_DEFAULT_DESCRIPTIONS = {
    "index": "The Raft index of this response. Pass it as min_index to read at least this state on any node.",
    "page_size": "The maximum number of items on a page.",
    "page_token": "The previous page's next_cursor. The other parameters must stay the same, except for limit.",
    "next_page_token": "The cursor for the next page; null on the last page. A page before the last may be empty.",
}


def comment(name: str, file: Any) -> str:
    """Returns the comment above the element with this full name; empty if it has none."""
    text = import_module(file.name.replace("/", ".").replace(".proto", "_pb2_comments")).COMMENTS.get(name)
    return re.sub(r"\w+_\w+", lambda word: RENAMED.get(word[0], word[0]), text or "")


def field_description(field: Field) -> str:
    own = "" if field.name == "next_page_token" else comment(field.full_name, field.file)
    return own or _DEFAULT_DESCRIPTIONS.get(field.name, "")


def enum_description(enum: Any) -> str:
    values = {
        name: comment(f"{enum.full_name}.{enum.values_by_number[number].name}", enum.file)
        for number, name in enum_names(enum).items()
    }
    return "\n".join(
        [comment(enum.full_name, enum.file), *(f"* `{name}`: {text}" for name, text in values.items() if text)]
    ).strip()
