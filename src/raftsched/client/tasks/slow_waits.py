"""Logs once why `Sent.result` is still waiting, in the words of `raftsched why`.

The question goes to the cluster from a short-lived thread, so that it can neither delay the wait nor fail it.
"""

import logging
import math
import threading
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from raftsched.client.errors import RaftschedError
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.transport import blocking

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger("raftsched.waits")

QUIET_S = 3.0
_EXPLAIN_TIMEOUT_S = 3.0
# A process explains at most this many waits in any period. The others stay silent.
_MAX_NOTICES, _PERIOD_S = 5, 60.0
# When the latest notices began. It has no lock, which a fork could inherit: a race only adds a line to the log.
_recent_s: deque[float] = deque(maxlen=_MAX_NOTICES)


class SlowWait:
    """The notice of one wait. The waiter calls `check` whenever it wakes, and sets `is_over` at its end."""

    def __init__(self, rpc: AppRpc, task: str, job_id: int) -> None:
        self._rpc, self._task, self._job_id = rpc, task, job_id
        self._due_s = blocking.now_s() + QUIET_S
        self.is_over = False

    def check(self, describe: Callable[[], str]) -> float:
        """Starts the notice if it is due, and returns when to check again. `describe` says what the waiter has seen."""
        if (now_s := blocking.now_s()) >= self._due_s:
            self._due_s = math.inf
            has_room = len(_recent_s) < _MAX_NOTICES or now_s - _recent_s[0] >= _PERIOD_S
            if has_room and logger.isEnabledFor(logging.WARNING):
                _recent_s.append(now_s)
                self._start(describe())
        return self._due_s

    def _start(self, seen: str) -> None:
        try:
            threading.Thread(target=self._explain, args=(seen,), name="raftsched-why", daemon=True).start()
        except RuntimeError:
            # The process can start no further thread.
            self._log(f"{seen}. Run `raftsched why {self._job_id}` for the cause.")

    def _explain(self, seen: str) -> None:
        try:
            self._log(self._rpc.call(self._ask))
        except (RaftschedError, TimeoutError) as error:
            self._log(f"{seen}. The cluster did not say why: {str(error) or 'no answer in time'}")

    async def _ask(self, client: "Client") -> str:
        async with blocking.timeout(_EXPLAIN_TIMEOUT_S):
            return str(await client.explain(self._job_id))

    def _log(self, why: str) -> None:
        if not self.is_over:
            logger.warning("Still waiting for the result of %s: %s", self._task, why)
