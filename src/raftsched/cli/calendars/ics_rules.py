"""Expands iCalendar recurrence rules (RRULE) with dateutil, under one work budget for the whole file.

The budget keeps a rule that rarely or never matches from stalling the command.
"""

import math
from collections.abc import Iterator
from datetime import MAXYEAR, datetime
from itertools import islice

import icalendar
from dateutil.rrule import rrulestr

# The Gregorian calendar, including its weekdays, repeats after this many years.
CYCLE_YEARS = 400

# The work budget. One step is roughly the cost for dateutil to test one day of a daily rule. Rules of other frequencies
# cover several days per step.
_MAX_STEPS = 1_500_000
_DAYS_PER_STEP = {"YEARLY": 20, "MONTHLY": 10, "WEEKLY": 2, "DAILY": 1}
_STEPS_PER_MATCH = 6
_MAX_TIMES_A_DAY = 96
_MAX_POSITIONS = 12


class Expander:
    """Expands the recurrence rules of one file, and counts the work against the file's budget."""

    def __init__(self) -> None:
        self._steps = 0

    def spend(self, steps: int) -> None:
        """Charges `steps` to the budget. Raises ValueError once the budget is exhausted."""
        self._steps += steps
        if self._steps > _MAX_STEPS:
            raise ValueError(
                "the file's rules (RRULE) repeat too often, or are searched too long without a match; "
                "remove such events, or use --exclude with a cron expression"
            )

    def starts(self, rule: icalendar.vRecur, first: datetime, latest: datetime) -> Iterator[datetime]:
        """Returns the rule's naive start times from `first` to `latest`. Raises ValueError.

        The rule's own UNTIL is ignored. The caller passes it as `latest`.
        """
        if rule.get("FREQ", [""])[0] not in _DAYS_PER_STEP or rule.get("INTERVAL", [1])[0] < 1:
            raise ValueError(f"RRULE needs a positive INTERVAL and a FREQ of {', '.join(_DAYS_PER_STEP)}")
        times = math.prod(len(rule.get(part, [0])) for part in ("BYHOUR", "BYMINUTE", "BYSECOND"))
        if times > _MAX_TIMES_A_DAY or len(rule.get("BYSETPOS", ())) > _MAX_POSITIONS:
            raise ValueError(
                f"RRULE exceeds the limit of {_MAX_TIMES_A_DAY} times a day or {_MAX_POSITIONS} values of BYSETPOS; "
                "use --exclude with a cron expression"
            )
        self.spend(times * 20)
        matches = self._search(rule, first, latest) if first <= latest else iter(())
        return islice(matches, max(0, rule["COUNT"][0])) if "COUNT" in rule else matches

    def _search(self, rule: icalendar.vRecur, first: datetime, latest: datetime) -> Iterator[datetime]:
        # dateutil searches for the next match up to the year 9999, regardless of UNTIL. To keep a failing search short,
        # the dates are shifted towards 9999 by whole 400-year cycles, and the matches are shifted back. Easter does not
        # follow that cycle, so rules with BYEASTER are not shifted.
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
