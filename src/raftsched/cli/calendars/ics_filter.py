"""Selects the events of an iCalendar file by --where, as if each property were a column of a table."""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace

import icalendar

from raftsched.cli.calendars.table import Condition, Table, listed
from raftsched.cli.parsing.dates import normalize_text

# The icalendar library gives each property a type of its own, and rejects some malformed values. So the text of each
# property that is compared is copied, in hexadecimal, into an extra property with this prefix.
_COPY = "X-COMPARED-"
_CONTENT_LINE = re.compile(r'([\w-]+)(?:;(?:"[^"]*"|[^":])*+)?:(.*)')


class EventFilter:
    """The conditions for one file. `properties` names the properties that they need, with CATEGORIES first."""

    def __init__(self, where: Sequence[Condition] = (), *, every_event: bool = False) -> None:
        self._where = [replace(one, column=one.column.upper()) for one in where]
        self._has_chosen = every_event or bool(where)
        self.properties = list(dict.fromkeys(["CATEGORIES", *(one.column for one in self._where)]))

    def copy_of(self, line: str) -> str | None:
        """Returns the extra line that `select` needs for an unfolded line of the file, if any."""
        found = _CONTENT_LINE.match(line)
        if not found or found[1].upper() not in self.properties:
            return None
        # The lines of a text count as a list of values.
        text = re.sub(r"\\(.)", lambda escape: "," if escape[1] in "nN" else escape[1], found[2])
        return f"{_COPY}{found[1]}:{normalize_text(text).encode().hex()}"

    def select(self, events: Sequence[icalendar.Event], warn: Callable[[str], None]) -> list[int]:
        """Returns the positions of the events that meet the conditions. Raises ValueError."""
        series = {event.uid: event for event in events if "RECURRENCE-ID" not in event}
        rows = {}
        for position, event in enumerate(events):
            # An event that moves one occurrence need not repeat the properties of its series.
            defaults = series.get(event.uid, event) if "RECURRENCE-ID" in event else event
            rows[position] = [_text(event, name) or _text(defaults, name) for name in self.properties]
        table = Table(self.properties, rows)
        for condition in self._where:
            if not any(table.cells(table.column(condition.column))):
                raise ValueError(
                    f"no event has the property {condition.column[:60]!r}; "
                    "--where needs an iCalendar property such as CATEGORIES or SUMMARY"
                )
        categories = [[name.strip() for name in cell.split(",")] for cell in dict.fromkeys(table.cells(0))]
        if not self._has_chosen and len({frozenset(map(str.casefold, names)) for names in categories}) > 1:
            warn(
                f"the events have several categories ({listed([name for names in categories for name in names])}), "
                "and every event counts as closed; choose with --where CATEGORIES=VALUE"
            )
        return list(table.where(self._where, "event", "property").rows)


def _text(event: icalendar.Event, name: str) -> str:
    copies = event.get(_COPY + name, [])
    return ",".join(bytes.fromhex(one).decode() for one in (copies if isinstance(copies, list) else [copies]))
