"""Lets the sender of a periodic task control the messages that its call of `apply_async` publishes.

The control passes through the caller's context and not through the task's options, because a task may override
`apply_async`, and drop options or send several messages.
"""

import itertools
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_request_ids: ContextVar[Iterator[str] | None] = ContextVar("request_ids", default=None)
# It is called before each try of a send, and raises to prevent it.
guard: ContextVar[Callable[[], None]] = ContextVar("guard", default=lambda: None)


@contextmanager
def repeatable(identity: str) -> Iterator[None]:
    """Derives the request ids of the enclosed sends from `identity`, so that their repeat creates no further jobs."""
    token = _request_ids.set(f"beat/{identity}/{number}" for number in itertools.count())
    try:
        yield
    finally:
        _request_ids.reset(token)


def next_request_id() -> str:
    derived = _request_ids.get()
    return secrets.token_hex(16) if derived is None else next(derived)
