"""The kinds of values that keep a trace of how they were written, beside plain tables, lists and scalars."""

from dataclasses import dataclass
from typing import Any


class Unquoted(str):
    """A scalar without quotes. The field that it belongs to decides its type.

    YAML's own guesses at types are not used, since they turn `no` into false and `12:30` into 750.
    """

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Absent:
    """The place of a YAML value that was left out. `advice` names the slip that has probably swallowed it."""

    advice: str


class Shared(dict[str, Any]):
    """A YAML mapping that gives values to other mappings, or takes values from them."""

    __slots__ = ("has_anchor", "holds_anchors", "inherited")

    def __init__(
        self,
        entries: dict[str, Any],
        inherited: tuple[str, ...],
        *,
        has_anchor: bool = False,
        holds_anchors: bool = False,
    ) -> None:
        super().__init__(entries)
        self.has_anchor = has_anchor
        # A value within the mapping has an anchor.
        self.holds_anchors = holds_anchors
        # The keys that only `<<` has brought.
        self.inherited = inherited
