"""Parses a calendar's days, day ranges and time windows, in which schedules do not fire.

A window is a period between two instants. Calendar files and `apply` files share these parsers.
"""

import re
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta, tzinfo

from raftsched.cli.parsing.dates import (
    DATE_PATTERN,
    ParsedDate,
    infer_date_order,
    normalize_text,
    parse_date_match,
    unsupported_date_hint,
)
from raftsched.cli.parsing.input_warnings import Warn, warn
from raftsched.cli.parsing.times import is_relative, read_fixed_time
from raftsched.model.limits import CALENDAR_DATES_MAX

THROUGH = r"(?:/|--?|\.\.\.?|…|~|to|until|through|bis|au|al)"
RANGE_SIGN = re.compile(rf" ?{THROUGH} ?", re.IGNORECASE)
_DAY_FORMS = "write a day as YYYY-MM-DD, or a range of days as FIRST/LAST"
_MAX_LENGTH = 200


def order_of(texts: Iterable[str]) -> str | None:
    """Infers the order of day and month from a list of dates, for `read_days`. Returns None if it is undetermined."""
    return infer_date_order(found for text in texts for found in DATE_PATTERN.finditer(normalize_text(text)))


def read_days(text: str, order: str | None = None) -> list[date]:
    """Reads a day, or a range that includes its first and its last day. Raises ValueError."""
    words = normalize_text(text)
    found = list(DATE_PATTERN.finditer(words)) if len(words) <= _MAX_LENGTH else []
    is_whole = found and found[0].start() == 0 and found[-1].end() == len(words)
    if not is_whole or (len(found) > 1 and not RANGE_SIGN.fullmatch(words[found[0].end() : found[-1].start()])):
        raise ValueError(f"{text[:60]!r} is not a day: {unsupported_date_hint(words[:_MAX_LENGTH]) or _DAY_FORMS}")
    dates = [parse_date_match(one, order or infer_date_order(found)) for one in found]
    if not all(map(is_day, dates)) or (len(dates) > 1 and any(parsed.has_time for parsed in dates)):
        raise ValueError(f"{text[:60]!r} has a time of day: {_DAY_FORMS}, or make it a window")
    return days_between(dates[0].moment.date(), dates[-1].moment.date())


def is_day(parsed: ParsedDate) -> bool:
    """Whether the date denotes a whole day. A time of midnight counts, since spreadsheets and databases append it."""
    # Two forms parse as midnight but are not whole days: "00:00-06:00", which is more likely a window than midnight
    # with a UTC offset, and 24:00, which is the end of the day.
    return parsed.moment.time() == time() and not re.search(r" 0?0[:.]00 ?-|[ T]24[:.]00", parsed.text)


def days_between(first: date, last: date) -> list[date]:
    """Returns the days from `first` to `last`, inclusive. Raises ValueError."""
    if last < first:
        raise ValueError(f"the range ends on {last}, before it begins on {first}")
    if (last - first).days >= CALENDAR_DATES_MAX:
        raise ValueError(f"a calendar holds at most {CALENDAR_DATES_MAX:,} days; shorten the range {first}/{last}")
    return [first + timedelta(days=number) for number in range((last - first).days + 1)]


def read_window(
    start: str, end: str, zone: tzinfo | None, zone_option: str = "--tz", warn: Warn = warn
) -> tuple[datetime, datetime]:
    """Parses a window from separate start and end texts; see `window_between`. Raises ValueError."""
    for text in (start, end):
        if is_relative(text):
            raise ValueError(f"{text[:60]!r} would mean another time whenever the file is read; write the date")
    order = order_of((start, end))
    return window_between(read_fixed_time(start, order), read_fixed_time(end, order), zone, zone_option, warn)


def window_between(
    start: ParsedDate, end: ParsedDate, zone: tzinfo | None, zone_option: str, warn: Warn
) -> tuple[datetime, datetime]:
    """Returns a window's start and end in UTC. Raises ValueError.

    The end is exclusive, so an end without a time of day gets a warning: the window does not include that day.
    """
    window = start.instant(zone, zone_option), end.instant(zone, zone_option)
    advice = "" if end.has_time else "; add 24:00 to include that day"
    if window[1] <= window[0]:
        is_one_day = start.moment.date() == end.moment.date()
        raise ValueError(f"the window must end after it starts{advice if is_one_day else ''}")
    if advice:
        warn(f"the window from {start.text} ends when {end.text} begins{advice}")
    return window
