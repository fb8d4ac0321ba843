"""Stores the states that a running task reports about itself.

Each write reads the key first, and is conditional on the version that it has read (`Broker.update_keys`). A state is
stored before `report` returns, and then replaces whatever was there, except the outcome that the worker has stored for
killing the task. In a tight loop or an outage, a state is deferred instead, and then replaces only the task's own.
So does a state that directly follows the task's look at its key, as `update_state` follows `is_aborted`.
"""

import logging
import math
import time
from collections.abc import Callable
from functools import partial

from celery import states

from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.results import deferred, store
from raftsched.client.errors import DisksNearlyFull
from raftsched.client.types.key_values import KeyValue, KeyWrite

logger = logging.getLogger(__name__)

# A report is part of a tight loop if it follows the previous one sooner than a write takes, and than this time. The
# bound keeps a busy cluster from deciding which states of an ordinary task are stored.
_TIGHT_GAP_S = 0.01
# A tight loop first waits this long for its writes. So each state of a short burst is stored.
_BURST_S = 0.5
# The states of a task that is waiting for a run.
NOT_STARTED = (states.PENDING, states.RECEIVED, states.RETRY, states.REJECTED)
# If an outage has kept a run from reading its key, it takes these states for older than its own. Any other may be an
# abort. Many applications store SENT when they send a task.
_BEFORE_A_RUN = (*NOT_STARTED, "SENT")


class Progress:
    """One run of a task. Only the task calls it, but the thread of deferred.py runs `_decide` for a deferred state."""

    def __init__(self, broker: Broker, key: str, status_of: Callable[[bytes | None], str | None]) -> None:
        self.key = key
        self._broker, self._deferred, self._status_of = broker, deferred.writes_for(broker), status_of
        # The stored values that precede the run's next state: its last write, and the value that this was to replace.
        # Any other value was written elsewhere, and later. It is empty until the run has read the key.
        self._earlier: tuple[bytes | None, ...] = ()
        # The duration of the last write, and the monotonic time at which `report` last returned.
        self._write_s = self._returned_s = 0.0
        # What is left of `_BURST_S`. Writes use it up, and pauses between the reports refill it.
        self._burst_s = _BURST_S
        # The latest deferred value, and when the task has last found its own state in the key.
        self._deferred_value, self._looked_s = b"", -math.inf

    def start(self, put: KeyWrite) -> None:
        """Defers the STARTED of `task_track_started`, so that it costs the task a read but no commit."""
        if not self._deferred.has_outage:
            self._call(self._read)
        self._defer(put)

    def report(self, put: KeyWrite) -> None:
        if (gap_s := time.monotonic() - self._returned_s) >= min(self._write_s, _TIGHT_GAP_S):
            self._burst_s = min(self._burst_s + gap_s, _BURST_S)
        # Nothing would delete the parts of a large state that is replaced before it is stored.
        is_too_fast = not self._burst_s and store.inline_value(put.value) is not None
        if is_too_fast or self._deferred.has_outage or not self._call(partial(self._write, put)):
            self._defer(put)
            # Under gevent, a write would have let other tasks, time limits and revokes run.
            time.sleep(0)
        self._returned_s = time.monotonic()

    def look(self, read: Callable[[], bytes | None]) -> bytes | None:
        """Returns the value as the task must see it: its deferred state, unless another writer has come after that."""
        is_waiting, before = self._deferred.is_waiting(self.key), self._earlier
        is_own = (stored := read()) in before or not self._is_later(stored)
        self._looked_s = time.monotonic() if is_own else -math.inf
        return self._deferred_value if is_waiting and is_own else stored

    def flush(self) -> None:
        self._deferred.flush(self.key)

    def _call(self, call: Callable[[], None]) -> bool:
        """Returns False in an outage. The process's tasks then defer their states, until the thread gets through."""
        try:
            call()
        except (BrokerUnavailable, DisksNearlyFull) as error:
            logger.warning("the states of running tasks are stored once the cluster accepts them: %s", error)
            self._deferred.has_outage = True
            return False
        return True

    def _read(self) -> None:
        found = self._broker.read_keys([self.key], is_patient=False).get(self.key)
        self._earlier = (found.value if found else None,)

    def _write(self, put: KeyWrite) -> None:
        gives_way = time.monotonic() - self._looked_s < _TIGHT_GAP_S
        self._deferred.discard(self.key)
        began_s, self._looked_s = time.monotonic(), -math.inf
        self._broker.update_keys({self.key: partial(self._decide, put, gives_way=gives_way)}, is_patient=False)
        self._write_s = time.monotonic() - began_s
        self._burst_s = max(self._burst_s - self._write_s, 0.0)

    def _defer(self, put: KeyWrite) -> None:
        self._deferred_value = put.value
        self._deferred.put(self.key, partial(self._decide, put, gives_way=True))

    def _is_later(self, stored: bytes | None) -> bool:
        """Whether the value may have been written elsewhere since the run's first state."""
        if self._earlier:
            return stored not in self._earlier
        return bool(self._deferred_value) and self._status_of(stored) not in _BEFORE_A_RUN

    def _decide(self, put: KeyWrite, found: KeyValue, *, gives_way: bool) -> list[KeyWrite]:
        if found.final:
            return []
        if self._is_later(found.value):
            if self._status_of(found.value) in states.READY_STATES:
                return []
            if gives_way:
                # The task's next state is newer than the stored one, and must not be dropped too.
                self._burst_s = _BURST_S
                return []
        self._earlier = found.value, put.value
        return [put, *(store.part_deletes(found.value) if found.value != put.value else ())]
