"""Loads time zones from the `tzdata` package, and finds the times at which their UTC offsets change.

A node never uses the operating system's tz database, so its rules depend only on the installed package. An SDK that was
installed without that package checks a zone against the system's.
"""

import re
from bisect import bisect_left
from dataclasses import dataclass
from datetime import UTC, datetime
from difflib import get_close_matches
from functools import cache, lru_cache
from importlib.util import find_spec
from io import BytesIO
from typing import Protocol
from zoneinfo import ZoneInfo, available_timezones

from raftsched.model.errors import InvalidField
from raftsched.model.limits import TIME_ZONE_MAX_LENGTH

# Python's datetime cannot convert times of its last year in every zone.
LAST_YEAR = 9_998
# Python's datetime has no day before the year 1, and a search for ticks looks back by more than a year.
FIRST_YEAR = 4
_PROBE_S = 86_400
_OFFSET = re.compile(r"([+−-]) ?([0-9]{1,2})(?:[:.]?([0-9]{1,2}))?")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class OffsetPeriod:
    """A period [start_s, end_s), in seconds since the epoch, in which a zone's UTC offset is constant."""

    start_s: int
    end_s: int
    offset_s: int
    # The offset just before start_s.
    offset_before_s: int


@cache
def database_version() -> str:
    """Returns the release of the tz database in use, such as "2026a"."""
    return _read("zoneinfo", "tzdata.zi").partition(b"\n")[0].decode("ascii").removeprefix("# version ").strip()


@cache
def zone_names() -> frozenset[str]:
    """Returns the names of all zones in the database."""
    return frozenset(_read("zones").decode("ascii").split() if find_spec("tzdata") else available_timezones())


@cache
def zone(name: str) -> ZoneInfo:
    """Loads a zone. Raises InvalidField, field "time_zone", if the database has no zone of that name."""
    if len(name) > TIME_ZONE_MAX_LENGTH or name not in zone_names():
        raise InvalidField(_unknown(name[:TIME_ZONE_MAX_LENGTH]), field="time_zone")
    if not find_spec("tzdata"):
        return ZoneInfo(name)
    return ZoneInfo.from_file(BytesIO(_read("zoneinfo", *name.split("/"))), key=name)


def _read(*path: str) -> bytes:
    # The import is lazy: most commands need no zone, and it also loads tempfile, shutil and the compression modules.
    from importlib import resources

    return resources.files("tzdata").joinpath(*path).read_bytes()


@lru_cache(maxsize=1_000)
def _unknown(name: str) -> str:
    """Returns the message for an unknown name.

    It is cached, because the search for a similar name takes milliseconds, and many schedules may name the same zone.
    """
    return f"`{name}` is not a time zone; {_advice(name.strip().lower().replace(' ', '_'))}"


def _advice(name: str) -> str:
    known = {known.lower(): known for known in sorted(zone_names())}
    general = "write an IANA name such as Europe/Berlin"
    if name in known:
        return f"did you mean {known[name]}?"
    if offset := _OFFSET.search(name.replace("_", " ")):
        fixed = f"Etc/GMT{'-' if offset[1] == '+' else '+'}{int(offset[2])}"
        if fixed in zone_names() and not int(offset[3] or 0) and name.startswith(("utc", "gmt", "(", "+", "-")):
            return f"{general}, or {fixed} (the sign is reversed) for this offset without summer time"
        return general
    # Similarly spelled abbreviations and cities can lie hours apart, so only a very close match is suggested.
    cities = [other for other in known if other.endswith(f"/{name.rpartition('/')[2]}")]
    close = cities or get_close_matches(name, [other for other in known if "/" in other], n=1, cutoff=0.88)
    return f"did you mean {known[close[0]]}?" if close else general


@lru_cache(maxsize=10_000)
def offset_periods(name: str, year: int) -> tuple[OffsetPeriod, ...]:
    """Returns the periods of constant offset that make up a calendar year of UTC, in order.

    Offsets are compared day by day, and a change is then narrowed down to its second by bisection. Two changes that
    undo each other within a day would be missed; no zone of the database has such a pair.
    """
    tz = zone(name)
    year_start_s, year_end_s = _year_start_s(year), _year_start_s(year + 1)
    periods = []
    start_s = year_start_s
    before_s = _offset_s(tz, year_start_s - 1)
    offset_s = _offset_s(tz, year_start_s)
    seen_s = year_start_s
    while seen_s < year_end_s:
        probe_s = min(seen_s + _PROBE_S, year_end_s - 1)
        if _offset_s(tz, probe_s) != offset_s:
            change_s = _first_change_s(tz, seen_s, probe_s, offset_s)
            periods.append(OffsetPeriod(start_s, change_s, offset_s, before_s))
            start_s, before_s, offset_s = change_s, offset_s, _offset_s(tz, change_s)
            seen_s = change_s
        elif probe_s == year_end_s - 1:
            break
        else:
            seen_s = probe_s
    periods.append(OffsetPeriod(start_s, year_end_s, offset_s, before_s))
    return tuple(periods)


class ZoneData(Protocol):
    """The rules of all zones, as of one release of the tz database."""

    @property
    def version(self) -> str:
        """The release, such as "2026a"."""
        ...

    def offset_periods(self, name: str, year: int) -> tuple[OffsetPeriod, ...]:
        """See the module's function of that name."""
        ...


class _Installed:
    @property
    def version(self) -> str:
        return database_version()

    def offset_periods(self, name: str, year: int) -> tuple[OffsetPeriod, ...]:
        return offset_periods(name, year)


# The rules in the installed `tzdata` package.
TZDATA: ZoneData = _Installed()


def year_of(time_s: int) -> int:
    """Returns the calendar year of UTC in which a time lies."""
    return datetime.fromtimestamp(time_s, UTC).year


def year_bounds_s(year: int) -> tuple[int, int]:
    """Returns the first second of a calendar year of UTC, and the first second of the next year."""
    return _year_start_s(year), _year_start_s(year + 1)


def _year_start_s(year: int) -> int:
    return int((datetime(year, 1, 1, tzinfo=UTC) - _EPOCH).total_seconds())


# Previews and explanations show only ticks before this time, for any kind of schedule.
TICKS_END_MS = _year_start_s(LAST_YEAR + 1) * 1000


def _offset_s(tz: ZoneInfo, time_s: int) -> int:
    offset = datetime.fromtimestamp(time_s, tz).utcoffset()
    assert offset is not None
    return int(offset.total_seconds())


def _first_change_s(tz: ZoneInfo, known_s: int, changed_s: int, offset_s: int) -> int:
    """Returns the first second in (known_s, changed_s] whose offset is not offset_s."""
    return known_s + bisect_left(range(known_s, changed_s), True, key=lambda time_s: _offset_s(tz, time_s) != offset_s)
