"""Collects warnings about a REST request that is accepted, but may not mean what the caller intended.

`transcoder.py` sends each warning of a successful call in a `Raftsched-Warning` response header. Warnings are fixed
texts that never quote the request, so they are valid header values and their number is small.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

HEADER = "Raftsched-Warning"

_collected: ContextVar[set[str]] = ContextVar("input_warnings")


@contextmanager
def collecting() -> Iterator[set[str]]:
    """Yields the set that receives the warnings of this `with` block.

    The set is kept in a context variable, so code on another thread must run in `contextvars.copy_context()` to reach
    it.
    """
    found: set[str] = set()
    token = _collected.set(found)
    try:
        yield found
    finally:
        _collected.reset(token)


def warn(message: str) -> None:
    """Adds a warning to the current request. Does nothing outside of `collecting`."""
    _collected.get(set()).add(message)
