"""Parses the times that options such as --run-at take: an absolute date and time, or a time relative to now."""

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from raftsched.cli.parsing.dates import (
    DATE_PATTERN,
    MONTH,
    ParsedDate,
    infer_date_order,
    normalize_text,
    parse_date_match,
    unsupported_date_hint,
)
from raftsched.cli.parsing.input_warnings import Warn, warn
from raftsched.model.durations import month_warning, parse_duration_ms

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_DAYS_AHEAD = {"yesterday": -1, "today": 0, "tomorrow": 1}
_DAY_WORD = re.compile(r"\b(?:yesterday|today|tomorrow)\b", re.IGNORECASE)
_TIME_OF_DAY = re.compile(r"\d\d?(?::\d\d){1,2}|\d\d?(?::\d\d)? ?[ap]m")
_LATER = re.compile(r"(?:in |(?:now ?)?\+ ?)(.+)|(.+) from now")
_EARLIER = re.compile(r"(?:now ?)?- ?(.+)|(.+) ago")
_FORMS = "write YYYY-MM-DD HH:MM, ISO 8601 such as 2030-01-31T09:00:00Z, 'tomorrow 9am', 'in 5m' or 'now'"
# Rewrites extra formats into ones that `dates.DATE_PATTERN` matches. That pattern omits them because it also searches
# the lines of calendar files, where they could be confused with the surrounding text.
_RESPELLINGS = (
    (r"\bnoon\b", "12:00"),
    # 2030-01-31-09:30 and 20300131-0930
    (r"^(\d{4}-\d\d-\d\d|\d{8})[-@/,:.](?=\d\d:?\d\d)", r"\1T"),
    # 20300131T0930 +0100
    (r"([T ](?:\d\d){1,3}) (Z|[+-]\d\d:?\d\d)$", r"\1\2"),
    # An offset with seconds, or with the zone's abbreviation as Go prints it.
    (r"([+-]\d\d:?\d\d)(?::00| (?-i:[A-Z]{3,5}))$", r"\1"),
    # The output of date(1): Thu Jan 31 09:30:00 UTC 2030
    (rf"^(\w+ {MONTH} \d\d?) (\d\d:.+) (\d{{4}})$", r"\1 \3 \2"),
)


def parse_moment_ms(text: str, zone: ZoneInfo | None, now_ms: int, zone_option: str = "--tz", warn: Warn = warn) -> int:
    """Parses "now", "in 5m", "2h ago", "tomorrow 9am" or a date from `dates.py` to milliseconds since the epoch.

    A time without an offset is interpreted in `zone`. If `zone` is None, the error message asks for `zone_option`.
    Raises ValueError.
    """
    now = _EPOCH + timedelta(milliseconds=now_ms)
    ahead_ms = _ahead_ms(text)
    if ahead_ms is None:
        moment = _parse_date(text, zone, now).instant(zone, zone_option)
    else:
        if warning := month_warning(text):
            warn(warning)
        try:
            moment = now + timedelta(milliseconds=ahead_ms)
        except OverflowError:
            raise ValueError(f"{text!r} is not within the years 1 to 9999 of UTC") from None
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def parse_past_ms(text: str, zone: ZoneInfo | None, now_ms: int) -> int:
    """Works like parse_moment_ms, but "12h" means 12 hours ago, and "22:00" means the last time it was 22:00."""
    words = normalize_text(text).lower()
    if _TIME_OF_DAY.fullmatch(words):
        today_ms = parse_moment_ms(f"today {words}", zone, now_ms)
        return today_ms if today_ms <= now_ms else parse_moment_ms(f"yesterday {words}", zone, now_ms)
    if words in _DAYS_AHEAD:
        text = f"{words} 00:00"
    elif (_ahead_ms(text) or 0) > 0 and not _LATER.fullmatch(words):
        text = f"{text} ago"
    return parse_moment_ms(text, zone, now_ms)


def is_relative(text: str) -> bool:
    """Whether the text is a time relative to now, such as "in 5m" or "tomorrow"."""
    try:
        return _ahead_ms(text) is not None or bool(_DAY_WORD.search(text))
    except ValueError:
        # parse_moment_ms reports the malformed duration.
        return False


def _ahead_ms(text: str) -> int | None:
    """Returns the signed offset from now in a text such as "in 5m", or None for any other text. Raises ValueError."""
    words = normalize_text(text).lower()
    if words == "now":
        return 0
    for pattern, sign in ((_LATER, 1), (_EARLIER, -1)):
        if found := pattern.fullmatch(words):
            return sign * parse_duration_ms(found[1] or found[2])
    try:
        # A bare 09:30:00 is a time of day rather than a duration.
        return None if ":" in words else parse_duration_ms(words)
    except ValueError:
        return None


def read_fixed_time(text: str, order: str | None = None) -> ParsedDate:
    """Parses an absolute date, with or without a time of day. Raises ValueError.

    `order` is the order of day and month to assume if the date itself does not determine it.
    """
    return _read(text, _respelled(text), order)


def _parse_date(text: str, zone: ZoneInfo | None, now: datetime) -> ParsedDate:
    words = _respelled(text)
    day_word = _DAY_WORD.search(words)
    if not day_word:
        return _read(text, words)
    # A placeholder date is parsed first, because "today" depends on the time zone, which the text itself may specify.
    parsed = _read(text, normalize_text(f"2000-01-01 {_DAY_WORD.sub('', words, count=1)}"))
    today = now.astimezone(parsed.moment.tzinfo or zone or UTC).date()
    days = (today - datetime(2000, 1, 1).date()).days + _DAYS_AHEAD[day_word[0].lower()]
    return replace(parsed, moment=parsed.moment + timedelta(days=days))


def _respelled(text: str) -> str:
    words = normalize_text(text)
    for pattern, replacement in _RESPELLINGS:
        words = re.sub(pattern, replacement, words, flags=re.IGNORECASE)
    return words


def _read(text: str, words: str, order: str | None = None) -> ParsedDate:
    found = DATE_PATTERN.fullmatch(words)
    if found is None:
        raise ValueError(
            f"{text[:60]!r} is not a time: {(not words.isdigit() and unsupported_date_hint(words)) or _FORMS}"
        )
    return replace(parse_date_match(found, infer_date_order([found]) or order), text=text)
