"""Makes a fork wait while another thread may hold a lock of Pydantic or of the import system.

The child would inherit such a lock, and hang at its own first send. Pydantic imports modules on first use. Its compiled
core also initializes many values on first use, each under a lock, and releases the GIL meanwhile. Which of them a call
needs depends on its arguments, so no warm-up can cover them all.
"""

import time
from collections.abc import Callable
from functools import wraps
from threading import get_ident
from typing import ParamSpec, TypeVar

from raftsched.common import system

P = ParamSpec("P")
R = TypeVar("R")

# Each wait is bounded, because the other thread may need something that the waiting one holds.
_TIMEOUT_S = 10.0
_POLL_S = 0.001

# The threads that are in a guarded call, and those that are about to fork. A thread enters its own set before it looks
# at the other one, so at least one of two racing threads sees the other. There is no lock, which a server that runs no
# fork hooks, such as uWSGI, could leave locked in a child.
_guarded: set[int] = set()
_forking: set[int] = set()


def delays_forks(function: Callable[P, R]) -> Callable[P, R]:
    """Makes forks in other threads wait for the end of each call. Calls do not wait for each other."""

    @wraps(function)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> R:
        if (thread := get_ident()) in _guarded:
            return function(*args, **kwargs)
        try:
            _guarded.add(thread)
            while _forking and thread not in _forking:
                _guarded.discard(thread)
                _wait_for_others(_forking)
                _guarded.add(thread)
            return function(*args, **kwargs)
        finally:
            _guarded.discard(thread)

    return guarded


def _wait_for_others(threads: set[int]) -> None:
    """Waits until all other threads have left the set. Removes those that are still in it after the timeout."""
    deadline_s = time.monotonic() + _TIMEOUT_S
    while (others := threads - {get_ident()}) and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
    threads -= others


def _before_fork() -> None:
    _forking.add(get_ident())
    _wait_for_others(_guarded)


def _in_child() -> None:
    _forking.clear()
    _guarded.intersection_update({get_ident()})


system.register_at_fork(
    before=_before_fork, after_in_parent=lambda: _forking.discard(get_ident()), after_in_child=_in_child
)
