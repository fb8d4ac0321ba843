"""Finds and parses dates, with or without a time of day, in the formats that people and spreadsheets write.

Only the formats in DATE_PATTERN are accepted. General-purpose parsers are avoided because they guess the order of day
and month and fill in missing parts. Even datetime.fromisoformat reads 09.30 as 0.3 seconds past nine.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo

from raftsched.model import zones

DATE_ORDERS = ("dmy", "mdy")

_WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
MONTH = (
    r"(?:jan(?:uary)?|feb(?:ruary)?|mar(?:ch)?|apr(?:il)?|may|june?|july?|aug(?:ust)?|sep(?:t|tember)?"
    r"|oct(?:ober)?|nov(?:ember)?|dec(?:ember)?)"
)
_DAY = r"\d\d?(?:st|nd|rd|th|\.)?"
DATE_PATTERN = re.compile(
    rf"""
    (?<![a-z0-9])
    (?:(?P<weekday>mon|tues?|wed(?:nes)?|thu(?:rs?)?|fri|sat(?:ur)?|sun)(?:day)?\.?,?[ ])?
    (?P<date>
        (?P<year_first>\d{{4}}(?:-\d\d?-|/\d\d?/|\.[ ]?\d\d?\.[ ]?|[年년][ ]?\d\d?[月월][ ]?)\d\d?[日일]?)
      | (?P<iso>[12]\d{{3}}[01]\d[0-3]\d|\d{{4}}-?W\d\d(?:-?\d)?)
      | (?P<year_last>\d\d?(?:-\d\d?-|/\d\d?/|\.[ ]?\d\d?\.[ ]?)\d{{4}})
      | (?:{_DAY}[-/ ]?(?:of[ ])?{MONTH}\.?|{MONTH}\.?[-/ ]{_DAY}),?[-/ ]\d{{4}}
      | \d{{4}}[-/ ]{MONTH}[-/ ]\d\d?
    )
    (?:
        (?:T|_|,?[ ](?:at[ ])?)
        (?P<time>
            \d\d?(?:[:.]\d\d){{0,2}}[ ]?(?P<half>[ap])\.?m\b\.?
          | \d\d?[:.h]\d\d(?:[:.]\d\d(?:[.,]\d{{1,12}})?)?
          | (?:\d{{6}}(?:[.,]\d{{1,12}})?|\d{{4}}|\d\d)(?=$|[Z+/]|-\d\d:?\d\d\b)
          | (?<=T)(?:\d\d){{1,3}}(?=-\d\d(?![-.]?\d))
        )
        (?:[ ]?(?P<zone>
            (?:UTC|GMT)?[+-](?:\d\d:?\d\d|\d\d?)(?![-.]?\d)|Z|UTC|GMT
          | (?:Africa|America|Antarctica|Asia|Atlantic|Australia|Europe|Indian|Pacific|Etc|US)(?:/[a-z][\w+-]*)+
        ))?
    )?
    (?![a-z0-9])
    """,
    re.VERBOSE | re.IGNORECASE | re.ASCII,
)
_TIME_PARTS = re.compile(r"(\d\d?)(?:[:.hH]?(\d\d)(?:[:.]?(\d\d)(?:[.,](\d+))?)?)?")
_OFFSET_PARTS = re.compile(r"([+-])(\d\d?):?(\d\d)?")
_NEXT_CELL = r'"?[,;|] ?"?'
_MONTH_AND_DAY = rf"(?:\d\d?[-./]\d\d?\.?|{_DAY}[-,;| ]+[^\W\d]{{3,12}}|[^\W\d]{{3,12}}\.?[-,;| ]+{_DAY})"
# Patterns for common date formats that are not supported, each with an explanation for the user.
_UNSUPPORTED_FORMATS = (
    (
        rf"(?<![\d:./-])(?:\d\d?([-./])\d\d?\1|\d\d?[-/ ]{MONTH}[-/ ]|{MONTH}\.? \d\d?, )\d\d(?![\d:]|[-./]\d)",
        "the year has two digits and needs four",
    ),
    (
        r"(?<![\d./-])1\d\d([-./])\d\d?\1\d\d?(?!\d)|民國|民国|令和|平成",
        "the year is counted in another era and must be the Gregorian year",
    ),
    (
        r"(?<![\d./-])(?:\d{4}(?:[,;| ]+\d\d?){2}|(?:\d\d?[,;| ]+){2}\d{4})(?![\d./-])",
        "year, month and day stand apart, but the date must be in one column",
    ),
    (
        rf"(?<![\w./-])(?:\d{{4}}{_NEXT_CELL}{_MONTH_AND_DAY}|{_MONTH_AND_DAY}{_NEXT_CELL}\d{{4}}"
        rf"|(?:\d{{4}}[-/]\d\d?|{MONTH} \d{{4}}|\d\d?{_NEXT_CELL}(?:\d\d?|{MONTH})){_NEXT_CELL}\d\d?)(?![\w./-])",
        "the date is split over several columns, and must be in one, with a four-digit year",
    ),
    (
        r"(?:^\W?|[,;] ?)[3-7]\d{4}(?:\.0+)?(?!\d)",
        "the number may be a spreadsheet's count of days; format the cells as dates",
    ),
    (
        rf"(?<!\d)\d\d?\.?[ -](?:de )?(?!{MONTH}\b)[^\W\d]{{3,12}}\.?,?[ -](?:de )?\d{{4}}",
        "the month needs its number or its English name",
    ),
)
_DASHES = str.maketrans(dict.fromkeys("‐‑‒–—−", "-") | dict.fromkeys("\u200b\u200e\u200f\ufeff", ""))


class UnknownDateOrder(ValueError):
    """A date such as 01/02/2030 does not say whether its day or its month comes first."""


@dataclass(frozen=True)
class ParsedDate:
    """A parsed date and its original `text`. `moment` is naive unless the text has a UTC offset or a zone."""

    text: str
    moment: datetime
    has_time: bool

    def instant(self, zone: tzinfo | None, zone_option: str = "--tz") -> datetime:
        """Returns the time in UTC; `zone` applies if the text names none. Raises ValueError.

        A local time that the zone skips or repeats is refused, since only its author knows which instant is meant.
        """
        zone = self.moment.tzinfo or zone
        if zone is None:
            raise ValueError(
                f"{self.text!r} has no UTC offset: add one (Z or +01:00), or give a time zone with {zone_option}"
            )
        try:
            first, second = (self.moment.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
        except OverflowError:
            raise ValueError(f"{self.text!r} is not within the years 1 to 9999 of UTC") from None
        if first > second:
            raise ValueError(f"{self.text!r} does not exist in {zone}: the clocks skip that time")
        if first < second:
            raise ValueError(f"{self.text!r} occurs twice in {zone}: add the UTC offset that you mean")
        return first


def normalize_text(text: str) -> str:
    """Normalizes typographic dashes and white space to the hyphens and single spaces that DATE_PATTERN expects."""
    return " ".join(text.translate(_DASHES).split())


def unsupported_date_hint(text: str) -> str | None:
    """Returns an explanation if the text contains a date in a known but unsupported format, and otherwise None."""
    causes = (cause for pattern, cause in _UNSUPPORTED_FORMATS if re.search(pattern, text[:1_000], re.IGNORECASE))
    return next((f"{cause}, as in YYYY-MM-DD" for cause in causes), None)


def infer_date_order(dates: Iterable[re.Match[str]]) -> str | None:
    """Infers "dmy" or "mdy" from dates such as 24/12/2030, where a number above 12 must be the day.

    Dates with dots, such as 24.12.2030, are ignored. Returns None if no date decides the order, or if the dates
    contradict each other.
    """
    orders = set()
    for found in dates:
        if found["year_last"] and "." not in found["date"]:
            first, second, _ = map(int, re.split("[-/]", found["date"]))
            if max(first, second) > 12:
                orders.add("dmy" if first > 12 else "mdy")
    return orders.pop() if len(orders) == 1 else None


def parse_date_match(found: re.Match[str], order: str | None = None) -> ParsedDate:
    """Converts a match of DATE_PATTERN to a ParsedDate. Raises ValueError.

    `order` is one of DATE_ORDERS, and applies to all-numeric dates that end with the year. If it is None, a date with
    dots, such as 01.02.2030, is read with the day first. One with slashes or hyphens then raises UnknownDateOrder,
    unless its day and month are equal.
    """
    if order is None and _depends_on_order(found):
        raise UnknownDateOrder(
            f"dates such as {found['date']!r} begin with the day in some countries and with the month in others: "
            "write YYYY-MM-DD"
        )
    try:
        day = _date(found, order)
        moment = datetime.combine(day, time(), _zone(found["zone"])) + _since_midnight(found)
    except (ValueError, OverflowError) as error:
        kind = "time" if found["time"] else "date (YYYY-MM-DD)"
        raise ValueError(f"{found[0][:60]!r} is not a {kind}: {error}") from None
    weekday = _WEEKDAYS[day.weekday()]
    if not weekday.lower().startswith((found["weekday"] or "").lower()):
        raise ValueError(f"{found[0][:60]!r} contradicts itself: {day} is a {weekday}")
    return ParsedDate(found[0], moment, bool(found["time"]))


def _depends_on_order(found: re.Match[str]) -> bool:
    if not found["year_last"] or "." in found["date"]:
        return False
    first, second, _ = map(int, re.split("[-/]", found["date"]))
    return first != second


def _date(found: re.Match[str], order: str | None) -> date:
    text = found["date"].lower()
    if found["iso"]:
        return date.fromisoformat(text.upper())
    numbers = [int(number) for number in re.findall(r"\d+", text)]
    if found["year_first"]:
        year, month, day = numbers
    elif found["year_last"] and order == "mdy":
        month, day, year = numbers
    elif found["year_last"]:
        day, month, year = numbers
    else:
        day, year = sorted(numbers)
        month = next(number for number, name in enumerate(_MONTHS, start=1) if name in text)
    return date(year, month, day)


def _since_midnight(found: re.Match[str]) -> timedelta:
    parts = _TIME_PARTS.match(found["time"] or "")
    if parts is None:
        return timedelta()
    hour, minute, second = (int(part or 0) for part in parts.groups()[:3])
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("the hour before am or pm must be 1 to 12")
        hour = hour % 12 + (12 if found["half"].lower() == "p" else 0)
    elapsed = timedelta(hours=hour, minutes=minute, seconds=second, microseconds=int(f"{parts[4] or '':0<6.6}"))
    if minute > 59 or second > 59 or elapsed > timedelta(days=1):
        raise ValueError("the time of day must be 00:00 to 24:00")
    return elapsed


def _zone(text: str | None) -> tzinfo | None:
    if text is None:
        return None
    if "/" in text:
        if text not in zones.zone_names():
            raise ValueError("the time zone is unknown")
        return zones.zone(text)
    parts = _OFFSET_PARTS.search(text)
    if parts is None:
        return UTC
    hours, minutes = int(parts[2]), int(parts[3] or 0)
    if hours > 14 or minutes > 59:
        raise ValueError(f"no place has the UTC offset {text}; a window needs a date at both ends, START/END")
    return timezone(timedelta(hours=hours, minutes=minutes) * (-1 if parts[1] == "-" else 1))
