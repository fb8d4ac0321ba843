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
from typing import NamedTuple

from raftsched.celery.broker import TASK_PATIENCE_S, Broker, BrokerUnavailable
from raftsched.celery.results import fences
from raftsched.client.errors import DisksNearlyFull
from raftsched.client.transport import greenlets
from raftsched.client.types.key_values import KeyWrite
from raftsched.model import limits

logger = logging.getLogger(__name__)

# A write waits this long for a later one to replace it. So a quick task's STARTED costs no commit.
_DELAY_S = 0.025
_RETRY_PAUSE_S = 0.5
_POLL_S = 0.001
_EXIT_TIMEOUT_S = 5.0


class _Entry(NamedTuple):
    # Takes the key's stored value, if `reads` is set and there is one. Returns None to leave the key alone.
    decide: Callable[[bytes | None], KeyWrite | None]
    reads: bool


class DeferredWrites:
    """One process's unwritten states for one cluster. Any thread may use it.

    Invariant: an entry stays in `_waiting` until it is written, replaced or discarded, and only the thread writes it.
    A caller that writes a key itself calls `discard` first, so an older state never follows a newer one.
    """

    def __init__(self, broker: Broker) -> None:
        self._broker = Broker(broker.url, broker.options)
        self._writer = fences.progress_writer()
        # Guards the three fields below. Nothing waits while it holds this lock.
        self._lock = greenlets.native_lock()
        self._waiting: dict[str, _Entry] = {}
        # The entries of the thread's current call.
        self._sending: dict[str, _Entry] = {}
        self._has_thread = False
        # Unlocked while the thread has work that it has not seen yet.
        self._wake = greenlets.native_lock()

    def put(self, write: KeyWrite) -> None:
        """Replaces the key's unwritten state."""
        with self._lock:
            self._waiting[write.key] = _Entry(lambda _: write, reads=False)
            self._notify()

    def update(self, key: str, decide: Callable[[bytes | None], KeyWrite | None]) -> None:
        """Lets `decide` choose a write once the thread has read the key, unless the key has an unwritten state."""
        with self._lock:
            self._waiting.setdefault(key, _Entry(decide, reads=True))
            self._notify()

    def discard(self, key: str, *, waits: bool = True) -> None:
        """Drops the key's unwritten state. With `waits`, it also waits for a call that is writing it."""
        with self._lock:
            self._waiting.pop(key, None)
        _wait_while(lambda: waits and key in self._sending, TASK_PATIENCE_S)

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
            while self._waiting:
                time.sleep(_DELAY_S)
                if not self._send_batch():
                    time.sleep(_RETRY_PAUSE_S)

    def _send_batch(self) -> bool:
        """Returns False if the entries have to be tried again."""
        with self._lock:
            batch = self._sending = dict(islice(self._waiting.items(), limits.DEDUP_BULK_MAX_REQUESTS))
        try:
            found = self._broker.read_keys([key for key, entry in batch.items() if entry.reads])
            writes = (entry.decide(found[key].value if key in found else None) for key, entry in batch.items())
            self._broker.write_keys([write for write in writes if write is not None], self._writer)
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
