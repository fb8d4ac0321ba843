"""Translates a message's priority into that of its job, among which 9 runs first.

RabbitMQ has that order too. On Redis, 0 runs first, and priorities are rounded down to the option `priority_steps`.
"""

import logging
from bisect import bisect
from functools import cache

from raftsched.celery.options import Options
from raftsched.model.limits import PRIORITY_MAX

logger = logging.getLogger(__name__)

_UNSTATED = (
    "A task has a priority, and 9 runs first here, as on RabbitMQ. On Redis, 0 runs first. Set the transport option "
    'priority_order to "redis" or "rabbitmq", for example with ?priority_order=redis in the broker\'s URL.'
)
_TOO_HIGH = (
    f"A task has a priority above {PRIORITY_MAX}, which counts as {PRIORITY_MAX} whatever the queue's x-max-priority "
    f"is. Use the priorities 0 to {PRIORITY_MAX} to keep their order."
)


def job_priority(priority: int, options: Options) -> int:
    bounded = min(max(priority, 0), PRIORITY_MAX)
    if options.priority_order == "redis":
        # As on Redis, a priority below the first step wraps around to the last.
        step = options.priority_steps[bisect(options.priority_steps, bounded) - 1]
        return max(PRIORITY_MAX - step, 0)
    if bounded and not options.priority_order:
        _warn_once(_UNSTATED)
    if priority > PRIORITY_MAX:
        _warn_once(_TOO_HIGH)
    return bounded


@cache
def _warn_once(text: str) -> None:
    logger.warning(text)
