"""Generates request ids, each of which *releases* that of an earlier call, so that the cluster can forget it.

An id is "auto.OWN.RELEASED"; docs/worker-protocol.md has the rule. It is released only if its call has succeeded, and
no attempt may still be on its way. So an id that an error has handed to the caller keeps its full time.

Threads need no lock, since each step is one operation on a dict or a deque. A forked process may repeat a release of
its parent, which is harmless. So is any release that gets lost.
"""

import os
import time
from collections import deque
from functools import lru_cache

# The bound on the calls in flight that are tracked, and on the releases that wait for a call.
_MOST = 100_000
_NO_TAG = "0" * 32
_LENGTH = len(f"auto.{_NO_TAG}.{_NO_TAG}")

# The ids whose calls have not ended, each with its own tag, the tag that it releases, and its generator's `_finished`.
_open: dict[str, tuple[str, str, deque[str]]] = {}


class RequestIds:
    """The generator for one cluster. `_finished` has the tags that the next ids will release."""

    def __init__(self) -> None:
        self._finished: deque[str] = deque(maxlen=_MOST)

    def new(self) -> str:
        try:
            released = self._finished.pop()
        except IndexError:
            released = _NO_TAG
        # The time only keeps the cluster's rows of recent ids adjacent.
        own = f"{int(time.time()) & 0xFFFFFFFF:08x}{os.urandom(12).hex()}"
        if len(_open) >= _MOST:
            _open.clear()
        _open[request_id := f"auto.{own}.{released}"] = own, released, self._finished
        return request_id


@lru_cache(maxsize=64)
def of_cluster(_addresses: tuple[str, ...]) -> RequestIds:
    """Returns the generator that a process's clients share, since each of them may make only one call."""
    return RequestIds()


def succeeded(request_id: str) -> None:
    """Has a later id release this one, if it was generated here and has not been kept."""
    if found := _open.pop(request_id, None):
        own, _, finished = found
        finished.append(own)


def keep(request_id: str) -> None:
    """Rules out the release of an id whose call has failed or was dropped. The release that it carries is sent again.

    The id may have the suffix of one part of its call.
    """
    if found := _open.pop(request_id[:_LENGTH], None):
        _, released, finished = found
        if released != _NO_TAG:
            finished.append(released)


def keep_all() -> None:
    """Call it when an attempt's outcome is unknown. A frozen node could still apply any call in flight, much later."""
    _open.clear()
