"""Parses iCalendar files (RFC 5545) into a calendar, the times at which schedules must not fire.

All-day events become closed days. Other events become windows, which are closed periods of time.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import MAXYEAR, UTC, date, datetime, time, timedelta, tzinfo
from itertools import islice
from typing import Any, NamedTuple

import icalendar

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.calendars.ics_filter import EventFilter
from raftsched.cli.calendars.ics_rules import CYCLE_YEARS, Expander
from raftsched.model import zones

# A calendar is a finite list, so an event that repeats forever is expanded only for these years around today.
YEARS_BACK = 5
YEARS_AHEAD = 10
_DAY = timedelta(days=1)
_CALENDAR_UNITS = re.compile(r"([0-9]+)([WD])", re.IGNORECASE)
# A time zone's rule is tested over this many years. Every date falls on every weekday within them, so even a rule that
# names both a date and a weekday matches at least once.
_PROBED_YEARS = 40
# The icalendar library raises any of these for malformed or repeated properties.
_LIBRARY_ERRORS = (ValueError, TypeError, OverflowError, AttributeError, LookupError)
_STEPS_PER_ZONE_RULE = 1_000

# The icalendar library parses PT24H and P1D to the same timedelta, although they differ across a daylight saving
# change. So the text of each DURATION is copied into this extra property.
_WRITTEN_DURATION = "X-WRITTEN-DURATION"

_MAX_COMPONENTS = 100_000
_MAX_VALUES = 750_000
_MAX_DEPTH = 10
_MAX_LINES = 1_000_000
_TIMES = "DTSTART|DTEND|DURATION|RRULE|RDATE|EXDATE|EXRULE|RECURRENCE-ID|TZOFFSETFROM|TZOFFSETTO"
_OTHERS = "BEGIN|END|UID|SUMMARY|STATUS|TZID|TZNAME|X-WR-TIMEZONE|X-MICROSOFT-CDO-ALLDAYEVENT"
_MAX_LINE_BYTES = 500_000
_ALL_EVENTS = EventFilter()


class _Length(NamedTuple):
    """An event's duration, split into days, which follow the wall clock, and exact time (RFC 5545, 3.3.6).

    The two differ across a daylight saving change, where one day is not 24 hours.
    """

    by_wall_clock: timedelta = timedelta()
    exact: timedelta = timedelta()


def read_ics(text: str, zone: tzinfo | None, this_year: int, wanted: EventFilter = _ALL_EVENTS) -> CalendarContent:
    """Reads the wanted events that are not cancelled. `zone` applies to times without a zone. Raises ValueError."""
    content, expander = CalendarContent(), Expander()
    # Each event with the default zone of its calendar, and the RECURRENCE-IDs of the events that override it.
    found: list[tuple[icalendar.Event, tzinfo | None, list[Any]]] = []
    for calendar in _calendars(text, expander, wanted):
        own_zone = str(calendar.get("X-WR-TIMEZONE", ""))
        default_zone = zone or (zones.zone(own_zone) if own_zone in zones.zone_names() else None)
        events = [part for part in calendar.walk() if isinstance(part, icalendar.Event)]
        replacements: defaultdict[str, list[Any]] = defaultdict(list)
        for event in events:
            if "RECURRENCE-ID" in event:
                replacements[event.uid].append(event["RECURRENCE-ID"])
        for event in events:
            if str(event.get("STATUS", "")).upper() != "CANCELLED":
                found.append((event, default_zone, [] if "RECURRENCE-ID" in event else replacements[event.uid]))
    for position in wanted.select([event for event, _, _ in found], content.warnings.append):
        event, default_zone, replaced = found[position]
        try:
            _check(event)
            expander.spend(len(replaced))
            for start, length in _occurrences(event, [one.dt for one in replaced], this_year, expander, content):
                _add(event, start, length, default_zone, content)
        except _LIBRARY_ERRORS as error:
            raise ValueError(f"event {_title(event)}: {str(error)[:200]}") from None
    if not content.days and not content.windows:
        raise ValueError("the iCalendar file has no event that covers a day or a span of time")
    return content


def _needed_lines(text: str, wanted: EventFilter) -> list[str]:
    """Prepares a file for the icalendar library: returns its unfolded lines, without the irrelevant ones.

    Only the properties that identify or select events, or determine their times, are kept. `text` must have
    Unix line ends. Raises ValueError if the file is truncated or too large.
    """
    if text.count("\n") > _MAX_LINES:
        raise ValueError(f"the iCalendar file has more than {_MAX_LINES:,} lines, the limit; export fewer years")
    # Unfolding removes the line break and one space or tab (RFC 5545, 3.1).
    unfolded = re.sub(rb"\n\n+", b"\n", text.encode().strip())
    unfolded = unfolded.replace(b"\n ", b"").replace(b"\n\t", b"")
    if unfolded.rpartition(b"\n")[2].upper() != b"END:VCALENDAR":
        raise ValueError("the iCalendar file does not end with END:VCALENDAR; it may have been cut off")
    lines = []
    components = values = depth = 0
    for line in _relevant_lines(unfolded, wanted):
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


def _relevant_lines(unfolded: bytes, wanted: EventFilter) -> Iterator[str]:
    needed = rf"^(?:({_TIMES})|{_OTHERS}|({'|'.join(map(re.escape, wanted.properties))}))(?![\w-]).*"
    for found in re.finditer(needed.encode(), unfolded, re.IGNORECASE | re.MULTILINE):
        if found.end() - found.start() > _MAX_LINE_BYTES:
            raise ValueError(f"the iCalendar file has a line of more than {_MAX_LINE_BYTES:,} bytes, the limit")
        line = found[0].decode().rstrip()
        if copy := wanted.copy_of(line):
            yield copy
        if found[2]:
            continue
        name, colon, value = line.rpartition(":")
        if found[1] and colon:
            # Time values contain no spaces, but an editor may have left some before a folded line break.
            value = "".join(value.split())
        yield f"{name}{colon}{value}"
        if (found[1] or b"").upper() == b"DURATION":
            yield f"{_WRITTEN_DURATION}:{value}"


def _calendars(text: str, expander: Expander, wanted: EventFilter) -> list[icalendar.Component]:
    lines = _needed_lines(text, wanted)
    try:
        _check_zone_rules(lines, expander)
        return list(icalendar.Calendar.from_ical("\r\n".join(lines).encode(), multiple=True))
    except _LIBRARY_ERRORS as error:
        raise ValueError(f"the iCalendar file cannot be read: {str(error)[:200]}") from None


def _check_zone_rules(lines: list[str], expander: Expander) -> None:
    """Raises ValueError unless each VTIMEZONE rule changes the clocks about once a year.

    The icalendar library expands these rules without a limit, so an unrealistic rule could hang it.
    """
    in_zone = False
    for line in map(str.upper, lines):
        if line.endswith("VTIMEZONE"):
            in_zone = line.startswith("BEGIN")
        elif in_zone and line.startswith(("RRULE", "EXRULE")):
            expander.spend(_STEPS_PER_ZONE_RULE)
            rule = icalendar.vRecur.from_ical(line.rpartition(":")[2])
            probe = expander.starts(rule, datetime(2000, 1, 1), datetime(2000 + _PROBED_YEARS, 1, 1))
            changes = len(list(islice(probe, 3 * _PROBED_YEARS)))
            if not 0 < changes < 3 * _PROBED_YEARS:
                raise ValueError(f"a time zone's rule must change the clocks about once a year, unlike {line[:80]}")


def _title(event: icalendar.Event) -> str:
    return repr(str(event.get("SUMMARY", event.uid))[:60])


def _check(event: icalendar.Event) -> None:
    """Raises ValueError for errors that the icalendar library ignores, but that would change the event's times."""
    for name, message in event.errors:
        if name in ("DTSTART", "DTEND", "DURATION", "RRULE", "RDATE", "EXDATE", "RECURRENCE-ID"):
            raise ValueError(f"{name} cannot be read: {message}")
    for name, kind in (("DTSTART", date), ("DTEND", date), ("RECURRENCE-ID", date), ("DURATION", timedelta)):
        if name in event and not isinstance(getattr(event[name], "dt", None), kind):
            raise ValueError(f"{name} must be given once, as a {'date or time' if kind is date else 'duration'}")
    if "EXRULE" in event or ("RECURRENCE-ID" in event and "RANGE" in event["RECURRENCE-ID"].params):
        raise ValueError("EXRULE and RANGE are not supported; export the occurrences as single events")
    for name, value in (("DTSTART", event.start), ("DTEND", event.end)):
        zone_name = event[name].params.get("TZID") if name in event else None
        if zone_name and isinstance(value, datetime) and value.tzinfo is None:
            raise ValueError(f"the time zone {zone_name!r} is unknown, and the file does not define it")


def _occurrences(
    event: icalendar.Event, replaced: list[date], this_year: int, expander: Expander, content: CalendarContent
) -> Iterator[tuple[datetime, _Length]]:
    """Returns the start and duration of each occurrence of the event. Starts are naive times in the event's zone.

    `replaced` lists the occurrences that other events override through RECURRENCE-ID. They are excluded.
    """
    length = _length(event)
    excluded = {_wall_time(one, event) if isinstance(one, datetime) else one for one in (*event.exdates, *replaced)}

    def listed() -> Iterator[tuple[datetime, _Length]]:
        yield _wall_time(event.start, event), length
        extra = event.get("RDATE", [])
        for value in (one.dt for line in (extra if isinstance(extra, list) else [extra]) for one in line.dts):
            if not isinstance(value, tuple):
                yield _wall_time(value, event), length
            elif isinstance(value[1], timedelta):
                yield _wall_time(value[0], event), _Length(timedelta(value[1].days), value[1] % _DAY)
            else:
                yield _wall_time(value[0], event), _between(value[0], value[1], event)
        for rule in event.rrules:
            yield from ((start, length) for start in _repetitions(event, rule, this_year, expander, content))

    return (one for one in listed() if one[0] not in excluded and one[0].date() not in excluded)


def _length(event: icalendar.Event) -> _Length:
    if "DURATION" not in event:
        return _between(event.start, event.end, event)
    units = _CALENDAR_UNITS.findall(str(event[_WRITTEN_DURATION]))
    days = timedelta(sum(int(number) * (7 if unit in "Ww" else 1) for number, unit in units))
    return _Length(days, (event.DURATION or timedelta()) - days)


def _between(start: date, end: date, event: icalendar.Event) -> _Length:
    """Returns the duration from `start` to `end`, which every repetition keeps exactly (RFC 5545, 3.8.5.3)."""
    if (
        isinstance(start, datetime)
        and isinstance(end, datetime)
        and start.tzinfo
        and end.tzinfo
        and not _is_all_day(event)
    ):
        return _Length(exact=end.astimezone(UTC) - start.astimezone(UTC))
    return _Length(by_wall_clock=_wall_time(end, event) - _wall_time(start, event))


def _repetitions(
    event: icalendar.Event, rule: icalendar.vRecur, this_year: int, expander: Expander, content: CalendarContent
) -> Iterator[datetime]:
    first = _wall_time(event.start, event)
    earliest, latest = first, _end_of(min(max(first.year, this_year) + CYCLE_YEARS, MAXYEAR))
    if "UNTIL" in rule:
        until = rule["UNTIL"][0]
        if not isinstance(until, date):
            raise ValueError("UNTIL must be a date or time")
        # `latest` is the end of the search for repetitions. The rule's UNTIL replaces it only if it is in an earlier
        # year. A later UNTIL may be the end of the year 9999, which would overflow when it is converted to a zone east
        # of UTC.
        if until.year < latest.year:
            latest = _wall_time(until, event) if isinstance(until, datetime) else datetime.combine(until, time.max)
    # A rule without COUNT that runs for more than 100 years is treated as endless, because some programs write
    # "forever" as an UNTIL far in the future. Only the years around the present are listed then.
    if "COUNT" not in rule and latest.year > this_year + 100:
        earliest, latest = datetime(this_year - YEARS_BACK, 1, 1), _end_of(this_year + YEARS_AHEAD)
        content.warnings.append(
            f"events that repeat for ever are listed up to the end of {latest.year}; put the calendar again before then"
        )
    return (start for start in expander.starts(rule, first, latest) if start >= earliest)


def _end_of(year: int) -> datetime:
    return datetime.combine(date(year, 12, 31), time.max)


def _is_all_day(event: icalendar.Event) -> bool:
    return _zone_of(event) is None or str(event.get("X-MICROSOFT-CDO-ALLDAYEVENT", "")).upper() == "TRUE"


def _zone_of(event: icalendar.Event) -> tzinfo | None:
    start = event.start
    return start.tzinfo if isinstance(start, datetime) else None


def _wall_time(value: date, event: icalendar.Event) -> datetime:
    """Converts a date or time to a naive time in the zone of the event's start."""
    if not isinstance(value, datetime):
        return datetime.combine(value, time())
    zone = _zone_of(event)
    return (value.astimezone(zone) if zone and value.tzinfo else value).replace(tzinfo=None)


def _add(
    event: icalendar.Event, start: datetime, length: _Length, default_zone: tzinfo | None, content: CalendarContent
) -> None:
    end = start + length.by_wall_clock + length.exact
    if _is_all_day(event) and start.time() == end.time() == time():
        # DTEND is the day after the event, but many files repeat DTSTART there for an event of one day.
        content.add_days(start.date(), (end if end == start else end - _DAY).date())
    elif start == end:
        content.warnings.append(f"event {_title(event)} has no duration and is skipped")
    elif zone := _zone_of(event) or default_zone:
        start = start.replace(tzinfo=zone)
        # Adding even a zero timedelta resets `fold`, which selects between the two instants of a repeated local time.
        later = start + length.by_wall_clock if length.by_wall_clock else start
        content.add_window(start.astimezone(UTC), later.astimezone(UTC) + length.exact)
    else:
        raise ValueError("its times have no time zone; give one with --tz")
