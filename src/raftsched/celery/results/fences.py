"""Keeps a task's progress from replacing the state that its worker stores for it, at a time limit or a `terminate`.

The task's process still lives at that moment, and its thread (deferred.py) may be writing. A key ignores a write if it
has seen a later one of the same writer. So the worker stores the state as that thread's last possible write.
"""

import hashlib
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from raftsched.client.calls.key_value_calls import Writer

# A worker imports this module before it forks its pool, so they share this value.
_FAMILY = os.urandom(16)
_LAST_SEQUENCE = 1 << 62

# The id of the task that is being killed, and of its process.
_killed: ContextVar[tuple[str, int] | None] = ContextVar("killed", default=None)


def progress_writer() -> Writer:
    """Returns the writer for this process's thread. It follows that of any earlier process with the same id."""
    return _writer(os.getpid(), time.monotonic_ns())


@contextmanager
def killing(task_id: str, pid: int | None) -> Iterator[None]:
    """Encloses Celery's handling of a kill. A task of the calling process needs no fence."""
    token = _killed.set((task_id, pid) if pid and pid != os.getpid() else None)
    try:
        yield
    finally:
        _killed.reset(token)


def fence_for(task_id: str) -> Writer | None:
    """Returns the writer that ends the task's progress, if the task is being killed."""
    killed = _killed.get()
    return _writer(killed[1], _LAST_SEQUENCE) if killed and killed[0] == task_id else None


def _writer(pid: int, sequence: int) -> Writer:
    digest = hashlib.sha256(b"%b%d" % (_FAMILY, pid)).digest()
    return Writer(int.from_bytes(digest[:8]) or 1, pid, sequence)
