"""Value classes that record how something was written in a file, where a plain str or dict would lose that.

The JSON and YAML readers produce them. `value_types.py` and `file_schema.py` use them to convert values and to give
precise error messages.
"""

import re
from dataclasses import dataclass
from typing import Any


class Unquoted(str):
    """A scalar that was written without quotes. The field that it belongs to decides its type.

    YAML's implicit typing is not used, since it turns `no` into false and `12:30` into 750.
    """

    __slots__ = ()


def false_comment(key: str) -> str:
    """Returns an error message if an unquoted YAML key begins like a comment of another language, and "" otherwise."""
    # Glob patterns such as /* and /*.html do not match.
    if isinstance(key, Unquoted) and re.match(r"//|;|/\*+[\s\w]", key):
        return f"{key[:60]!r} is not a YAML comment; begin a comment with #, or quote the key"
    return ""


@dataclass(frozen=True, slots=True)
class MissingValue:
    """A YAML key or list item without a value. `advice` describes the typing mistake that probably caused it."""

    advice: str


class SharedMapping(dict[str, Any]):
    """A YAML mapping that has or contains an anchor, or that merges other mappings with `<<`."""

    __slots__ = ("contains_anchors", "has_anchor", "inherited")

    def __init__(
        self,
        entries: dict[str, Any],
        inherited: tuple[str, ...],
        *,
        has_anchor: bool = False,
        contains_anchors: bool = False,
    ) -> None:
        super().__init__(entries)
        self.has_anchor = has_anchor
        # Whether a value nested in the mapping has an anchor.
        self.contains_anchors = contains_anchors
        # The keys that come from `<<` and that the mapping does not set itself.
        self.inherited = inherited
