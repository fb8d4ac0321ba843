"""Tells from cron expressions whether a schedule has ticks less than an hour apart.

Only the times of day count. Days, exclusions, calendars and time zones are ignored, so that the answer never changes
with the date. The cluster checks the expressions; a malformed one gets an arbitrary answer here.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise, product

HOUR_S = 3_600
_DAY_S = 86_400
_UNITS_S = {"s": 1, "m": 60, "h": HOUR_S, "d": _DAY_S, "w": 7 * _DAY_S}
_AMOUNT = re.compile(r"([0-9]*\.?[0-9]+)\s*(ms|milli|[smhdw])")
# A range with an optional step. `H`, `H(0-29)` and `0~29` are hashed: without a step, they mean one value.
_TERM = re.compile(r"(?P<hashed>h\(?|(?=.*~))?\*?(?P<first>[0-9]+)?[-~]?(?P<last>[0-9]+)?\)?(?:/(?P<step>[0-9]+))?")


def ticks_within_an_hour(expressions: Sequence[str]) -> bool:
    times_s: set[int] = set()
    for expression in expressions:
        text = expression.strip().lower().replace("–", "-")
        if text.startswith(("@every", "rate")):
            return sum(float(count) * _UNITS_S.get(unit, 0.001) for count, unit in _AMOUNT.findall(text)) < HOUR_S
        seconds, minutes, hours = map(_values, _time_fields(text), (59, 59, 23))
        if len(seconds) > 1 or len(minutes) > 1:
            return True
        times_s.update(
            hour * HOUR_S + minute * 60 + second for hour, minute, second in product(hours, minutes, seconds)
        )
    ordered = sorted(times_s)
    return any(later - earlier < HOUR_S for earlier, later in pairwise(ordered + [one + _DAY_S for one in ordered[:1]]))


def _time_fields(text: str) -> list[str]:
    """Returns the fields for the second, the minute and the hour."""
    if text.startswith("@"):
        return ["0", "0", "*" if text == "@hourly" else "0"]
    fields = text.removeprefix("cron").strip("( )").split()
    # AWS's form has six fields too, but begins with the minute.
    is_aws = text.startswith("cron") or (len(fields) == 6 and "?" in (fields[2], fields[4]))
    return fields[:3] if len(fields) > 5 and not is_aws else ["0", *fields, "", ""][:3]


@lru_cache(maxsize=1_024)
def _values(field: str, highest: int) -> frozenset[int]:
    """Returns the numbers that a field matches. A hashed offset counts as 0."""
    values: set[int] = set()
    for term in filter(None, map(_TERM.fullmatch, field.split(","))):
        first, step = int(term["first"] or 0), int(term["step"] or 0)
        if not step and (term["hashed"] is not None or term[0].isdigit()):
            values.add(first)
        else:
            values.update(range(first, min(int(term["last"] or highest), highest) + 1, step or 1))
    return frozenset(values)
