"""Reads iCalendar files (RFC 5545): all-day events become days, and other events become windows."""

from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Any

import icalendar
from dateutil.rrule import rrulestr

from raftsched.cli.calendars.content import CalendarContent
from raftsched.model import zones

# A calendar is a finite list, so an event that repeats for ever is listed for the years around today.
YEARS_BACK = 5
YEARS_AHEAD = 10
_FREQUENCIES = ("YEARLY", "MONTHLY", "WEEKLY", "DAILY")
_MAX_REPETITIONS = 200_000
_DAY = timedelta(days=1)


def read_ics(text: str, zone: tzinfo | None, this_year: int) -> CalendarContent:
    """Reads all events that are not cancelled. `zone` applies to times without a zone. Raises ValueError."""
    content = CalendarContent()
    for calendar in _calendars(text):
        own_zone = str(calendar.get("X-WR-TIMEZONE", ""))
        default_zone = zone or (zones.zone(own_zone) if own_zone in zones.zone_names() else None)
        events = [part for part in calendar.walk() if isinstance(part, icalendar.Event)]
        replacements: defaultdict[str, list[Any]] = defaultdict(list)
        for event in events:
            if "RECURRENCE-ID" in event:
                replacements[event.uid].append(event["RECURRENCE-ID"])
        for event in events:
            if str(event.get("STATUS", "")).upper() == "CANCELLED":
                continue
            try:
                _check(event)
                replaced = [] if "RECURRENCE-ID" in event else [one.dt for one in replacements[event.uid]]
                for start, end in _occurrences(event, replaced, this_year, content):
                    _add(event, start, end, default_zone, content)
            except (ValueError, TypeError, OverflowError) as error:
                raise ValueError(f"event {_title(event)}: {str(error)[:200]}") from None
    if not content.days and not content.windows:
        raise ValueError("the iCalendar file has no event that covers a day or a span of time")
    return content


def _calendars(text: str) -> list[icalendar.Component]:
    lines = [line.rstrip() for line in text.strip().split("\n")]
    if lines[-1].upper() != "END:VCALENDAR":
        raise ValueError("the iCalendar file does not end with END:VCALENDAR; it may have been cut off")
    try:
        return list(icalendar.Calendar.from_ical("\r\n".join(lines).encode(), multiple=True))
    except ValueError as error:
        raise ValueError(f"the iCalendar file cannot be read: {str(error)[:200]}") from None


def _title(event: icalendar.Event) -> str:
    return repr(str(event.get("SUMMARY", event.uid))[:60])


def _check(event: icalendar.Event) -> None:
    """Refuses the faults that the library passes over and that would change the event's times."""
    for name, message in event.errors:
        if name in ("DTSTART", "DTEND", "DURATION", "RRULE", "RDATE", "EXDATE", "RECURRENCE-ID"):
            raise ValueError(f"{name} cannot be read: {message}")
    if "EXRULE" in event or ("RECURRENCE-ID" in event and "RANGE" in event["RECURRENCE-ID"].params):
        raise ValueError("EXRULE and RANGE are not supported; export the occurrences as single events")
    for name, value in (("DTSTART", event.start), ("DTEND", event.end)):
        zone_name = event[name].params.get("TZID") if name in event else None
        if zone_name and isinstance(value, datetime) and value.tzinfo is None:
            raise ValueError(f"the time zone {zone_name!r} is unknown, and the file does not define it")


def _occurrences(
    event: icalendar.Event, replaced: list[date], this_year: int, content: CalendarContent
) -> Iterator[tuple[datetime, datetime]]:
    """Yields start and end of each occurrence by the event's own wall clock."""
    first = _wall(event.start, event)
    length = _wall(event.end, event) - first
    left_out = {_wall(one, event) if isinstance(one, datetime) else one for one in (*event.exdates, *replaced)}

    def listed() -> Iterator[tuple[datetime, date | None]]:
        yield first, None
        yield from ((_wall(start, event), end) for start, end in event.rdates)
        for rule in event.rrules:
            yield from ((start, None) for start in _repetitions(event, rule, this_year, content))

    for start, end in listed():
        if start not in left_out and start.date() not in left_out:
            yield start, _wall(end, event) if end else start + length


def _repetitions(
    event: icalendar.Event, rule: icalendar.vRecur, this_year: int, content: CalendarContent
) -> Iterator[datetime]:
    if rule.get("FREQ", [""])[0] not in _FREQUENCIES or rule.get("INTERVAL", [1])[0] < 1:
        raise ValueError(f"RRULE needs a positive INTERVAL and a FREQ of {', '.join(_FREQUENCIES)}")
    earliest, latest = datetime.min, datetime.max
    if "UNTIL" in rule:
        until = rule["UNTIL"][0]
        latest = _wall(until, event) if isinstance(until, datetime) else datetime.combine(until, time.max)
    # Some programs write "for ever" as a year far ahead.
    if "COUNT" not in rule and latest.year > this_year + 100:
        earliest = datetime(this_year - YEARS_BACK, 1, 1)
        latest = datetime.combine(date(this_year + YEARS_AHEAD, 12, 31), time.max)
        content.warnings.append(
            f"events that repeat for ever are listed up to the end of {latest.year}; put the calendar again before then"
        )
    # dateutil refuses an UNTIL that differs from DTSTART in having a zone, which is common in exported files.
    without_until = icalendar.vRecur({name: value for name, value in rule.items() if name != "UNTIL"})
    text = without_until.to_ical().decode()  # type: ignore[no-untyped-call]
    for number, start in enumerate(rrulestr(text, dtstart=_wall(event.start, event))):
        if start > latest:
            return
        if number > _MAX_REPETITIONS:
            raise ValueError("RRULE repeats too often for a calendar; use --exclude with a cron expression")
        if start >= earliest:
            yield start


def _zone_of(event: icalendar.Event) -> tzinfo | None:
    start = event.start
    return start.tzinfo if isinstance(start, datetime) else None


def _wall(value: date, event: icalendar.Event) -> datetime:
    """Returns a naive time by the wall clock of the event's start."""
    if not isinstance(value, datetime):
        return datetime.combine(value, time())
    zone = _zone_of(event)
    return (value.astimezone(zone) if zone and value.tzinfo else value).replace(tzinfo=None)


def _add(
    event: icalendar.Event, start: datetime, end: datetime, default_zone: tzinfo | None, content: CalendarContent
) -> None:
    own_zone = _zone_of(event)
    is_all_day = own_zone is None or str(event.get("X-MICROSOFT-CDO-ALLDAYEVENT", "")).upper() == "TRUE"
    if is_all_day and start.time() == end.time() == time():
        # DTEND is the day after the event, but many files repeat DTSTART there for an event of one day.
        content.add_days(start.date(), (end if end == start else end - _DAY).date())
    elif start == end:
        content.warnings.append(f"event {_title(event)} has no duration and is left out")
    elif zone := own_zone or default_zone:
        content.add_window(start.replace(tzinfo=zone).astimezone(UTC), end.replace(tzinfo=zone).astimezone(UTC))
    else:
        raise ValueError("its times have no time zone; give one with --tz")
