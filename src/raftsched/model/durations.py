"""Parses durations in the forms that people type, and formats them in a short form such as "1h30m"."""

import re
from fractions import Fraction

from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS

_UNIT_MS = {
    name: unit_ms
    for unit_ms, names in (
        (1, "ms msec msecs milli millis millisecond milliseconds"),
        (SECOND_MS, "s sec secs second seconds"),
        (MINUTE_MS, "m min mins minute minutes"),
        (HOUR_MS, "h hr hrs hour hours"),
        (DAY_MS, "d day days"),
        (7 * DAY_MS, "w wk wks week weeks"),
    )
    for name in names.split()
}
# A comma before exactly three digits may separate thousands, so it is not read as a decimal comma.
_NUMBER = r"[0-9]*\.[0-9]+|[0-9]+,[0-9]{1,2}|[0-9]{1,3}(?: [0-9]{3})+|[0-9]+"
_PART = re.compile(rf"({_NUMBER}) ?([a-z]+)(?:\.(?![0-9]))?,? ?(?:and )?")
_ISO = re.compile(r"p((?:[0-9.,]+[wd])*)(?:t((?:[0-9.,]+[hms])+))?")
_STOPWATCH = re.compile(r"([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)$")
_MONTHS_OR_YEARS = re.compile(r"[0-9] ?(?:mo|mon|months?|y|yrs?|years?)\b|^p[0-9]+[ym]")
# A capital M is a month in systemd and in ISO 8601. Hours or seconds in the same text show that it means minutes.
_CAPITAL_M = re.compile(r"(?<![\w.,])([0-9][0-9.,]{0,20}) ?M(?![a-zA-Z])")
_CLOCK_UNIT = re.compile(r"[0-9] ?(?:[hs]|ms)", re.IGNORECASE)
_MAX_LENGTH = 1_000
# This bound lies beyond every limit of the cluster, and within the range of Python's timedelta.
_LONGEST_MS = 3_650_000 * DAY_MS


def parse_duration_ms(text: str) -> int:
    """Reads "90s", "1h30m", "1.5 hours", "5 min", "PT5M" and "1:30:00", in any case. Raises ValueError."""
    plain = re.sub(r"^(?:an?|one) ", "1 ", " ".join(text.lower().split()))
    parts = _parts(plain) if len(plain) <= _MAX_LENGTH else []
    shown = repr(text[:60])
    if not parts:
        raise ValueError(f"{shown} is not a duration: {_advice(plain[:60])}")
    if len({unit_ms for _, unit_ms in parts}) != len(parts):
        raise ValueError(f"{shown} names a unit twice")
    total_ms = sum(number * unit_ms for number, unit_ms in parts)
    if total_ms > _LONGEST_MS:
        raise ValueError(f"{shown} is too long for a duration; the limit is {format_duration(_LONGEST_MS)}")
    if total_ms != int(total_ms):
        raise ValueError(f"{shown} is finer than a millisecond")
    return int(total_ms)


def month_warning(text: str) -> str | None:
    """Returns a warning if the text contains a duration such as "6M", which is read as minutes but may mean months."""
    found = _CAPITAL_M.search(text[:_MAX_LENGTH])
    if found is None or _CLOCK_UNIT.search(text):
        return None
    return (
        f"{found[0]!r} is read as minutes, not months; write {found[1]}m for minutes, or days such as 30d for a month"
    )


def format_duration(duration_ms: int) -> str:
    """Formats a duration exactly, in units from days to milliseconds: 5_400_000 -> "1h30m"."""
    if duration_ms <= 0:
        return f"{duration_ms}ms" if duration_ms else "0s"
    parts = []
    for unit in ("d", "h", "m", "s", "ms"):
        count, duration_ms = divmod(duration_ms, _UNIT_MS[unit])
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts)


def _parts(plain: str) -> list[tuple[Fraction, int]]:
    """Returns (number, unit in milliseconds) for each part, or an empty list if the text is not a duration."""
    if iso := _ISO.fullmatch(plain):
        plain = iso[1] + (iso[2] or "")
    plain = _STOPWATCH.sub(r"\1h\2m\3s", plain)
    parts = []
    position = 0
    while position < len(plain):
        part = _PART.match(plain, position)
        if part is None or part[2] not in _UNIT_MS:
            return []
        parts.append((Fraction(part[1].replace(",", ".").replace(" ", "")), _UNIT_MS[part[2]]))
        position = part.end()
    return parts


def _advice(plain: str) -> str:
    if _MONTHS_OR_YEARS.search(plain):
        return "months and years differ in length; write days, such as 30d or 365d"
    if pair := re.fullmatch(r"([0-9]+):([0-9]{2})", plain):
        return f"write {pair[1]}h{pair[2]}m for hours and minutes, or {pair[1]}m{pair[2]}s for minutes and seconds"
    guess = f"; did you mean {plain}s?" if plain.isdigit() else ""
    return f"write numbers with units, such as 90s, 1h30m, 250ms or 2d{guess}"
