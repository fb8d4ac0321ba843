"""Logs a warning about cron expressions whose weekday numbers may be Quartz's, which are one higher than cron's."""

import logging
import re
from functools import lru_cache

log = logging.getLogger("raftsched.client.quartz")

_COUNTED_FROM_ONE = re.compile(r"(?:^|[,-])[1-7]")


@lru_cache(maxsize=1_000)
def warn_once(expression: str) -> None:
    """Warns about an expression without a year that has `?` as its day of month and numbers as its weekdays.

    Weekdays that contain a 0 get no warning, because Quartz has no weekday 0.
    """
    fields = expression.split()
    if len(fields) in (5, 6) and fields[-3] == "?" and "0" not in fields[-1] and _COUNTED_FROM_ONE.search(fields[-1]):
        log.warning(
            "cron expression %r: weekdays count from 0 = Sunday here, but from 1 = Sunday in Quartz and AWS; "
            "write names, such as MON-FRI",
            expression,
        )
