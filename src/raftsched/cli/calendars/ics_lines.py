"""Prepares an iCalendar file for the parsing library: unfolds its lines, drops irrelevant ones, and limits the size.

Only the properties that identify events or determine their times are kept.
"""

import re
from collections.abc import Iterator

from raftsched.cli.parsing.text_files import without_undecoded

# The icalendar library parses PT24H and P1D to the same timedelta, although they differ across a daylight saving
# change. So the text of each DURATION is copied into this extra property.
WRITTEN_DURATION = "X-WRITTEN-DURATION"

_MAX_COMPONENTS = 100_000
_MAX_VALUES = 750_000
_MAX_DEPTH = 10
_MAX_LINES = 1_000_000
_TIMES = "DTSTART|DTEND|DURATION|RRULE|RDATE|EXDATE|EXRULE|RECURRENCE-ID|TZOFFSETFROM|TZOFFSETTO"
_OTHERS = "BEGIN|END|UID|SUMMARY|STATUS|TZID|TZNAME|X-WR-TIMEZONE|X-MICROSOFT-CDO-ALLDAYEVENT"
_NEEDED = re.compile(rf"^(?:({_TIMES})|{_OTHERS})(?![\w-]).*".encode(), re.IGNORECASE | re.MULTILINE)
_MAX_LINE_BYTES = 500_000


def needed_lines(text: str) -> list[str]:
    """Returns the unfolded lines that `ics.py` needs. Raises ValueError if the file is truncated or too large.

    `text` must come from `decode_text` and have Unix line ends.
    """
    if text.count("\n") > _MAX_LINES:
        raise ValueError(f"the iCalendar file has more than {_MAX_LINES:,} lines, the limit; export fewer years")
    # Unfolding removes the line break and one space or tab (RFC 5545, 3.1). It works on bytes, since a fold may split a
    # multi-byte character.
    unfolded = re.sub(rb"\n\n+", b"\n", text.encode(errors="surrogateescape").strip())
    unfolded = unfolded.replace(b"\n ", b"").replace(b"\n\t", b"")
    if unfolded.rpartition(b"\n")[2].upper() != b"END:VCALENDAR":
        raise ValueError("the iCalendar file does not end with END:VCALENDAR; it may have been cut off")
    lines = []
    components = values = depth = 0
    for line in _lines(unfolded):
        lines.append(line)
        begins, ends = line[:5].upper() == "BEGIN", line[:3].upper() == "END"
        components += begins
        depth = max(0, depth + begins - ends)
        values += 1 + line.count(",") + line.count(";") // 2
        for count, limit, name in (
            (components, _MAX_COMPONENTS, "events and other components"),
            (values, _MAX_VALUES, "values"),
            (depth, _MAX_DEPTH, "components within each other"),
        ):
            if count > limit:
                raise ValueError(f"the iCalendar file has more than {limit:,} {name}, the limit")
    return lines


def _lines(unfolded: bytes) -> Iterator[str]:
    for found in _NEEDED.finditer(unfolded):
        if found.end() - found.start() > _MAX_LINE_BYTES:
            raise ValueError(f"the iCalendar file has a line of more than {_MAX_LINE_BYTES:,} bytes, the limit")
        line = without_undecoded(found[0].decode(errors="surrogateescape")).rstrip()
        name, colon, value = line.rpartition(":")
        if found[1] and colon:
            # Time values contain no spaces, but an editor may have left some before a folded line break.
            value = "".join(value.split())
        yield f"{name}{colon}{value}"
        if (found[1] or b"").upper() == b"DURATION":
            yield f"{WRITTEN_DURATION}:{value}"
