"""Translates one of Celery's schedules into the settings of a job that ticks at the same times.

The two differ only where the clocks change. Celery postpones a time that the clocks skip by the length of the gap, and
the cluster ticks right after the gap. A `crontab` for every hour pauses in Celery while an hour repeats, and not here.
"""

from collections.abc import Set
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Any

from celery import schedules

from raftsched.model import limits

_MINUTES, _HOURS, _DAYS, _MONTHS, _WEEKDAYS = range(60), range(24), range(1, 32), range(1, 13), range(7)
_MILLISECOND = timedelta(milliseconds=1)
_DAY = timedelta(days=1)
# `relative=True` rounds each run down to the largest of these units that fits into the interval.
_ROUNDING_UNITS = (_DAY, timedelta(hours=1), timedelta(minutes=1), timedelta(seconds=1))
# The keys of a system's own zone, if its name is unknown.
_UNNAMED_ZONES = ("local", "localtime")


class NeedsBeat(Exception):
    """Only `celery beat` can run the entry. The message gives the reason."""


def timing_of(schedule: Any) -> dict[str, Any]:
    """Returns arguments of JobSpec. The schedule must know its application. Raises NeedsBeat."""
    kind = next((one for one in type(schedule).__mro__ if _adds_behaviour(one)), None)
    if kind not in (schedules.crontab, schedules.schedule):
        raise NeedsBeat(f"its schedule has the class {type(schedule).__qualname__}")
    if schedule.nowfun is not None:
        raise NeedsBeat("its schedule has a nowfun")
    return _cron(schedule) if kind is schedules.crontab else _interval(schedule)


def _adds_behaviour(kind: type) -> bool:
    """A subclass that only has a constructor or a `__repr__` ticks like its base."""
    return any(not name.startswith("__") for name in vars(kind))


def _cron(crontab: Any) -> dict[str, Any]:
    if not (crontab.minute and crontab.hour and crontab.day_of_month and crontab.month_of_year and crontab.day_of_week):
        raise NeedsBeat("its crontab has an empty field")
    hours, days = _field(crontab.hour, _HOURS, has_star=False), _field(crontab.day_of_month, _DAYS)
    # With a star in the minute or the hour, an expression would tick twice in a fold, and not at all in a gap.
    if len(crontab.hour) == len(_HOURS):
        hours = "*"
    minutes = _field(crontab.minute, _MINUTES, has_star=hours == "*")
    weekdays, exclude = _field(crontab.day_of_week, _WEEKDAYS), []
    if "*" not in (days, weekdays):
        # Celery needs both day fields to match, and cron only one of them.
        weekdays, exclude = "*", [f"* * * * {_field(set(_WEEKDAYS) - crontab.day_of_week, _WEEKDAYS)}"]
    timing = {
        "cron": f"{minutes} {hours} {days} {_field(crontab.month_of_year, _MONTHS)} {weekdays}",
        "exclude": exclude,
        "time_zone": _zone_name(crontab),
    }
    deadline_s = crontab.app.conf.beat_cron_starting_deadline
    if deadline_s is not None:
        timing["start_deadline"] = min(max(deadline_s, 1), limits.START_DEADLINE_MAX_MS / 1000)
    return timing


def _field(values: Set[int], whole: range, *, has_star: bool = True) -> str:
    """Returns a cron field for the values. Without `has_star`, it does not begin with a star."""
    ordered, everything = sorted(values), "*" if has_star else f"{whole[0]}-{whole[-1]}"
    if ordered == list(whole):
        return everything
    if len(ordered) > 2 and ordered == list(whole[:: (step := ordered[1] - ordered[0])]):
        return f"{everything}/{step}"
    runs = ([value for _, value in run] for _, run in groupby(enumerate(ordered), lambda item: item[1] - item[0]))
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def _interval(schedule: Any) -> dict[str, Any]:
    every = schedule.run_every
    if not isinstance(every, timedelta) or not limits.INTERVAL_MIN_MS <= every / _MILLISECOND <= limits.INTERVAL_MAX_MS:
        raise NeedsBeat("its interval is not between a second and ten years")
    if not schedule.relative:
        return {"every": round(every / _MILLISECOND) * _MILLISECOND}
    unit = next(one for one in _ROUNDING_UNITS if one <= every)
    if every % unit:
        raise NeedsBeat("its interval is relative and not a round number, which releases of Celery treat differently")
    if unit < _DAY:
        # Any local midnight gives the phase. It is a fixed one, so that all workers declare the same schedule.
        return {"every": every, "start": datetime(2026, 1, 1, tzinfo=schedule.tz).astimezone(UTC)}
    if every > _DAY:
        raise NeedsBeat("its interval is relative, and counts several calendar days")
    return {"cron": "0 0 * * *", "time_zone": _zone_name(schedule)}


def _zone_name(schedule: Any) -> str:
    """Reads the zones of `zoneinfo` and of pytz."""
    zone = schedule.tz
    name: str | None = "UTC" if zone == UTC else getattr(zone, "key", None) or getattr(zone, "zone", None)
    if name is None or name in _UNNAMED_ZONES:
        raise NeedsBeat("its time zone has no name: set timezone")
    return name
