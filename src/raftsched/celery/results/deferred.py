"""Writes states in a thread, so that neither a task nor a worker's main loop waits for them.

The thread is a real one even under gevent, where a task that computes would starve a greenlet. It has its own
connections, because gevent's sockets belong to one thread. Callers wait for it by polling, which suits every pool.
"""

import atexit
import logging
import os
import threading
import time
from collections.abc import Callable
from itertools import islice

from raftsched.celery.broker import TASK_PATIENCE_S, Broker, BrokerUnavailable, Decide
from raftsched.client.errors import DisksNearlyFull
from raftsched.client.transport import greenlets
from raftsched.model import limits

logger = logging.getLogger(__name__)

# A write waits this long for a later one to replace it. So a quick task's STARTED costs no commit.
_DELAY_S = 0.025
_RETRY_PAUSE_S = 0.5
_POLL_S = 0.001
_EXIT_TIMEOUT_S = 5.0


class DeferredWrites:
    """One process's unwritten states for one cluster. Any thread may use it.

    Invariant: an entry stays in `_waiting` until it is written, replaced or discarded, and only the thread writes it.
    A caller that writes a key itself calls `discard` first, so an older state never follows a newer one.
    """

    def __init__(self, broker: Broker) -> None:
        self._broker = Broker(broker.url, broker.options)
        # Set by whoever fails to reach the cluster, and cleared when the thread has nothing left that failed.
        self.has_outage = False
        # Guards the three fields below. Nothing waits while it holds this lock.
        self._lock = greenlets.native_lock()
        self._waiting: dict[str, Decide] = {}
        # The entries of the thread's current call.
        self._sending: dict[str, Decide] = {}
        self._has_thread = False
        # Unlocked while the thread has work that it has not seen yet.
        self._wake = greenlets.native_lock()

    def put(self, key: str, decide: Decide) -> None:
        """Replaces the key's unwritten state."""
        with self._lock:
            self._waiting[key] = decide
            self._notify()

    def put_if_absent(self, key: str, decide: Decide) -> None:
        """Does nothing if the key has an unwritten state."""
        with self._lock:
            self._waiting.setdefault(key, decide)
            self._notify()

    def discard(self, key: str, *, waits: bool = True) -> None:
        """Drops the key's unwritten state. With `waits`, it also waits for a call that is writing it."""
        with self._lock:
            self._waiting.pop(key, None)
        _wait_while(lambda: waits and key in self._sending, TASK_PATIENCE_S)

    def is_waiting(self, key: str) -> bool:
        return key in self._waiting

    def flush(self, key: str) -> None:
        """Waits until the key's state is written, or for as long as a task waits for the cluster."""
        _wait_while(lambda: key in self._waiting, TASK_PATIENCE_S)

    def _notify(self) -> None:
        if self._wake.locked():
            self._wake.release()
        if not self._has_thread:
            self._has_thread = True
            atexit.register(self._flush_at_exit, os.getpid())
            if greenlets.under_gevent():
                greenlets.NativeThread(self._run).start()
            else:
                threading.Thread(target=self._run, name="raftsched-results", daemon=True).start()

    def _flush_at_exit(self, owner_pid: int) -> None:
        _wait_while(lambda: os.getpid() == owner_pid and bool(self._waiting), _EXIT_TIMEOUT_S)

    def _run(self) -> None:
        while self._wake.acquire():
            while self._waiting or self.has_outage:
                time.sleep(_DELAY_S)
                self.has_outage = not self._send_batch()
                if self.has_outage:
                    time.sleep(_RETRY_PAUSE_S)

    def _send_batch(self) -> bool:
        """Returns False if the entries have to be tried again."""
        with self._lock:
            batch = self._sending = dict(islice(self._waiting.items(), limits.DEDUP_BULK_MAX_REQUESTS))
        try:
            self._broker.update_keys(batch)
        except (BrokerUnavailable, DisksNearlyFull):
            return False
        except Exception:
            logger.exception("the states of %d tasks cannot be stored", len(batch))
        finally:
            self._sending = {}
        with self._lock:
            for key, entry in batch.items():
                if self._waiting.get(key) is entry:
                    del self._waiting[key]
        return True


# A forked process has neither its parent's thread nor its duty to write.
_by_process: dict[tuple[int, Broker], DeferredWrites] = {}


def writes_for(broker: Broker) -> DeferredWrites:
    key = os.getpid(), broker
    return _by_process.get(key) or _by_process.setdefault(key, DeferredWrites(broker))


def _wait_while(condition: Callable[[], bool], timeout_s: float) -> None:
    began_s = time.monotonic()
    while condition() and (waited_s := time.monotonic() - began_s) < timeout_s:
        time.sleep(min(_POLL_S + waited_s / 10, _RETRY_PAUSE_S))
