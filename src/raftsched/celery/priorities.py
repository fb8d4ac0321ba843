"""Translates a message's priority into that of its job, among which 9 runs first.

RabbitMQ has that order too. On Redis, 0 runs first, and priorities are rounded down to the option `priority_steps`.
"""

import logging
from bisect import bisect
from functools import cache

from raftsched.celery.options import Options
from raftsched.client.errors import InvalidField
from raftsched.model.limits import PRIORITY_MAX

logger = logging.getLogger(__name__)

_UNSTATED = (
    'is needed for a task with a priority: "redis" if 0 runs first, or "rabbitmq" if 9 does. For example, add'
    " ?priority_order=redis to the broker's URL"
)
_TOO_HIGH = (
    f"A task has a priority above {PRIORITY_MAX}, which counts as {PRIORITY_MAX} whatever the queue's x-max-priority "
    f"is. Use the priorities 0 to {PRIORITY_MAX} to keep their order."
)


def job_priority(priority: int, options: Options) -> int:
    """Raises InvalidField for a priority above 0 if the options do not say what it means."""
    bounded = min(max(priority, 0), PRIORITY_MAX)
    if options.priority_order == "redis":
        # As on Redis, a priority below the first step wraps around to the last.
        step = options.priority_steps[bisect(options.priority_steps, bounded) - 1]
        return max(PRIORITY_MAX - step, 0)
    if bounded and not options.priority_order:
        raise InvalidField(_UNSTATED, field="broker_transport_options['priority_order']")
    if priority > PRIORITY_MAX:
        _warn_once(_TOO_HIGH)
    return bounded


@cache
def _warn_once(text: str) -> None:
    logger.warning(text)
