"""Expands the repetition rules (RRULE) of one iCalendar file, within one bound on the work for all of them."""

import math
from collections.abc import Iterator
from datetime import MAXYEAR, datetime
from itertools import islice

import icalendar
from dateutil.rrule import rrulestr

# Dates and weekdays repeat after so many years.
CYCLE_YEARS = 400

# A step costs about as much as dateutil's look at one day of a daily rule. Other rules look at many days at once.
_MAX_STEPS = 1_500_000
_DAYS_PER_STEP = {"YEARLY": 20, "MONTHLY": 10, "WEEKLY": 2, "DAILY": 1}
_STEPS_PER_MATCH = 6
_MAX_TIMES_A_DAY = 96
_MAX_POSITIONS = 12


class Expander:
    """Counts the work that a file has caused so far."""

    def __init__(self) -> None:
        self._steps = 0

    def spend(self, steps: int) -> None:
        """Raises ValueError once the file has caused too much work."""
        self._steps += steps
        if self._steps > _MAX_STEPS:
            raise ValueError(
                "the file's rules (RRULE) repeat too often, or are searched too long without a match; "
                "remove such events, or use --exclude with a cron expression"
            )

    def starts(self, rule: icalendar.vRecur, first: datetime, latest: datetime) -> Iterator[datetime]:
        """Yields the rule's naive times from `first` to `latest`, which stands in for UNTIL. Raises ValueError."""
        if rule.get("FREQ", [""])[0] not in _DAYS_PER_STEP or rule.get("INTERVAL", [1])[0] < 1:
            raise ValueError(f"RRULE needs a positive INTERVAL and a FREQ of {', '.join(_DAYS_PER_STEP)}")
        times = math.prod(len(rule.get(part, [0])) for part in ("BYHOUR", "BYMINUTE", "BYSECOND"))
        if times > _MAX_TIMES_A_DAY or len(rule.get("BYSETPOS", ())) > _MAX_POSITIONS:
            raise ValueError(
                f"RRULE passes the limit of {_MAX_TIMES_A_DAY} times a day or {_MAX_POSITIONS} values of BYSETPOS; "
                "use --exclude with a cron expression"
            )
        self.spend(times * 20)
        matches = self._search(rule, first, latest) if first <= latest else iter(())
        return islice(matches, max(0, rule["COUNT"][0])) if "COUNT" in rule else matches

    def _search(self, rule: icalendar.vRecur, first: datetime, latest: datetime) -> Iterator[datetime]:
        # dateutil looks for the next match up to the year 9999, whatever UNTIL says. So the search is moved there by
        # whole cycles. Easter has no such cycle.
        shift = 0 if "BYEASTER" in rule else max(0, MAXYEAR - 1 - latest.year) // CYCLE_YEARS * CYCLE_YEARS
        endless = icalendar.vRecur({name: value for name, value in rule.items() if name not in ("UNTIL", "COUNT")})
        text = endless.to_ical().decode()  # type: ignore[no-untyped-call]
        weight = (1 + len(rule.get("BYSETPOS", ()))) / _DAYS_PER_STEP[rule["FREQ"][0]]
        searched = first.replace(year=first.year + shift)
        try:
            for match in rrulestr(text, dtstart=searched):
                self.spend(_STEPS_PER_MATCH + int((match - searched).days * weight))
                searched, start = match, match.replace(year=match.year - shift)
                if start > latest:
                    return
                yield start
        except IndexError:
            raise ValueError("RRULE names a weekday that no month or year has; check BYDAY") from None
        self.spend(int((datetime.max - searched).days * weight))
