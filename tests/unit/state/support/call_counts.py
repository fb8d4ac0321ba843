"""Counts calls, a measure of work that does not depend on the load of the machine."""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def calls_of(action: Callable[[], Any]) -> int:
    """Calls of functions, also of those written in C."""
    calls = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    _watch(action, count)
    return calls


def modules_called_by(action: Callable[[], Any]) -> set[str]:
    """The names of the modules whose functions run."""
    names: set[str] = set()
    _watch(action, lambda frame, _event, _argument: names.add(frame.f_globals.get("__name__", "")))
    return names


def _watch(action: Callable[[], Any], on_event: Callable[[FrameType, str, Any], object]) -> None:
    before = sys.getprofile()
    sys.setprofile(on_event)
    try:
        action()
    finally:
        sys.setprofile(before)
