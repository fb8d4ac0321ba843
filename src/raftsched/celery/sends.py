"""Keeps a periodic task or a chord's callback from being sent twice, although another process may repeat its send.

The control passes through the caller's context and not through the task's options, because a task may override
`apply_async`, and drop options or send several messages.
"""

import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple


class _Series(NamedTuple):
    request_ids: Iterator[str]
    is_first: bool


_series: ContextVar[_Series | None] = ContextVar("series", default=None)
# It is called before each try of a send, and raises to prevent it.
guard: ContextVar[Callable[[], None]] = ContextVar("guard", default=lambda: None)


@contextmanager
def repeatable(identity: str, *, is_first: bool = False) -> Iterator[None]:
    """Derives the request ids of the enclosed sends from `identity`, so that their repeat creates no further jobs.

    With `is_first`, the caller knows that it repeats nothing. Its sends then create jobs even if the identity has been
    used before, as it has when an application sends one frozen chord twice.
    """
    token = _series.set(_Series((f"celery/{identity}/{number}" for number in itertools.count()), is_first))
    try:
        yield
    finally:
        _series.reset(token)


def next_request_id(generate: Callable[[], str]) -> str:
    series = _series.get()
    return generate() if series is None else next(series.request_ids)


def is_first() -> bool:
    """Whether the current send is certainly no repeat."""
    series = _series.get()
    return series is None or series.is_first
