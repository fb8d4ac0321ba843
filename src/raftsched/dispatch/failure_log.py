"""Logs the failed attempts that a node's workers report, with a rate limit.

At INFO, the first IN_FULL failures of each period get a line each, and one line summarizes the rest. At DEBUG, every
failure gets a line.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Sequence

from raftsched.v1 import worker_pb2

logger = logging.getLogger("raftsched.execution")

PERIOD_S = 10.0
IN_FULL = 20
_MAX_CLASSES = 20


class FailureLog:
    """The failures in the current period. It is used only on the event loop."""

    def __init__(self) -> None:
        # How many more failures get their own line in this period.
        self._lines_left = IN_FULL
        # The number of failures that got no line.
        self._unlogged = 0
        # Those failures by error class, for up to _MAX_CLASSES classes.
        self._classes: Counter[str] = Counter()
        # The log fields for the summary: the last error that got no line, with its session and worker.
        self._fields: dict[str, object] = {}
        # Ends the period. It is None between periods, and the next failure starts it.
        self._timer: asyncio.TimerHandle | None = None

    def add(self, session: int, worker: str, failures: Sequence[worker_pb2.Failure]) -> None:
        if not logger.isEnabledFor(logging.INFO):
            return
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        shown = len(failures) if logger.isEnabledFor(logging.DEBUG) else self._lines_left
        self._lines_left = max(0, self._lines_left - len(failures))
        self._fields.update(session=session, worker=worker)
        for one in failures[:shown]:
            fields = {"token": one.token, "execution": one.execution_id, "permanent": one.permanent}
            logger.info(
                "attempt snoozed" if one.snooze else "attempt failed",
                extra={**self._fields, **fields, "error": _first_line(one.error)},
            )
        if rest := failures[shown:]:
            self._unlogged += len(rest)
            self._fields["error"] = _first_line(rest[-1].error)
            for name, count in Counter([one.error_class for one in rest]).items():
                if name and (_first_line(name) in self._classes or len(self._classes) < _MAX_CLASSES):
                    self._classes[_first_line(name)] += count

    def end_period(self) -> None:
        """Logs how many failures got no line, with their error classes and the last error, and ends the period."""
        if self._timer is not None:
            self._timer.cancel()
        if self._unlogged:
            fields = {"count": self._unlogged, "classes": dict(self._classes)}
            logger.info("more attempts failed or were snoozed", extra={**self._fields, **fields})
        self._lines_left, self._unlogged, self._timer = IN_FULL, 0, None
        self._classes.clear()


def _first_line(text: str) -> str:
    return text.partition("\n")[0][:200]
