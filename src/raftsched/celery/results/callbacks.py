"""Fetches the results that have a callback of `then`, which makes Celery call it.

As on Redis, a greenlet does that under gevent or eventlet. In any other program, each wait for a result does.
"""

import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakValueDictionary

from raftsched.client.transport import greenlets

logger = logging.getLogger(__name__)

# The greenlet notices a further result after this time.
_WAIT_S = 0.5


class Callbacks:
    """The unfinished results of one backend that have callbacks. Each is listed by its `id()`."""

    def __init__(self, fetch: Callable[[Sequence[Any], float], None]) -> None:
        self._fetch = fetch
        self._results = WeakValueDictionary[int, Any]()
        # Keeps those results alive whose callbacks must run even if the program has dropped them.
        self._kept: dict[int, Any] = {}
        self._has_greenlet = False

    def add(self, result: Any, *, is_weak: bool, is_for_group: bool) -> None:
        """Every group adds its members, whether it has a callback or not. Only a greenlet has the time for those."""
        is_green = greenlets.under_gevent() or greenlets.under_eventlet()
        if result._cache is not None or (is_for_group and not is_green):
            return
        self._results[id(result)] = result
        if not (is_weak or is_for_group):
            self._kept[id(result)] = result
        if is_green and not self._has_greenlet:
            self._has_greenlet = True
            threading.Thread(target=self._run, name="raftsched-callbacks", daemon=True).start()

    def remove(self, result: Any) -> None:
        self._results.pop(id(result), None)
        self._kept.pop(id(result), None)

    def call_ready(self) -> None:
        if self._results and not self._has_greenlet:
            self._call(0.0)

    def _call(self, wait_s: float) -> None:
        self._fetch([result for reference in self._results.valuerefs() if (result := reference()) is not None], wait_s)

    def _run(self) -> None:
        while self._results:
            try:
                self._call(_WAIT_S)
            except Exception:
                logger.exception("a callback of `then` has raised, or its result cannot be read")
                time.sleep(_WAIT_S)
        self._has_greenlet = False
