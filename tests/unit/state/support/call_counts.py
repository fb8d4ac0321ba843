"""Counts function calls, a measure of work that does not depend on the host's load."""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def calls_of(action: Callable[[], Any]) -> int:
    """Returns the number of function calls that the action makes, including calls of C functions."""
    calls = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    _watch(action, count)
    return calls


def modules_called_by(action: Callable[[], Any]) -> set[str]:
    """Returns the names of the modules whose functions the action runs."""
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
