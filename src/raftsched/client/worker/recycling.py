"""Decides when a handler process is *recycled*, that is, replaced by a new one to free the memory that it has leaked.

The worker decides after it has received an attempt's outcome, and before it gives the process another attempt. A
process that exited by its own decision could race with either message, and fail a job.
"""

import logging

from raftsched.client.errors import InvalidField
from raftsched.common.sizes import parse_size

logger = logging.getLogger(__name__)

# No handler process is this small, so a lower limit was meant in another unit.
_MIN_MEMORY_BYTES = 16 << 20


def memory_limit_bytes(limit: int | str | None) -> int | None:
    """Returns the setting `max_memory` in bytes. Raises InvalidField."""
    if limit is None:
        return None
    try:
        size_bytes = parse_size(limit) if isinstance(limit, str) else limit
    except ValueError as error:
        raise InvalidField(str(error), field="max_memory") from None
    if not isinstance(size_bytes, int) or size_bytes < _MIN_MEMORY_BYTES:
        advice = "write it with a unit, such as '512MiB'"
        raise InvalidField(f"{limit!r} is not a size of at least 16MiB: {advice}", field="max_memory")
    return size_bytes


class Recycling:
    """The limits of each handler process. None means no limit. Only the event loop uses it."""

    def __init__(self, max_jobs: int | None = None, max_memory_bytes: int | None = None) -> None:
        self.max_jobs = max_jobs
        self.max_memory_bytes = max_memory_bytes
        self._has_warned = False

    def is_due(self, handler: str, jobs: int, memory_bytes: int | None) -> bool:
        """Whether to recycle a process that has run `jobs` attempts, the last of them for `handler`. Logs why."""
        if self.max_memory_bytes and memory_bytes and memory_bytes > self.max_memory_bytes:
            sizes = f"{memory_bytes >> 20} MiB, and max_memory is {self.max_memory_bytes >> 20} MiB"
            logger.info("recycling a handler process after %s, its job number %d: it uses %s", handler, jobs, sizes)
            if jobs == 1 and not self._has_warned:
                self._has_warned = True
                logger.warning("each job of %s may need a new process: after one job, it uses %s", handler, sizes)
            return True
        if self.max_jobs and jobs >= self.max_jobs:
            logger.debug("recycling a handler process: it has reached max_jobs_per_process, %d", jobs)
            return True
        return False
