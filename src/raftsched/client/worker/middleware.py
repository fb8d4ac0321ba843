"""Middleware: context managers around each attempt, entered in the handler's own thread, process or coroutine."""

import inspect
import reprlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, contextmanager
from typing import Any

from raftsched.client.attempt.current import in_middleware
from raftsched.client.context import Context
from raftsched.client.errors import InvalidField
from raftsched.common.annotations import signature_of

Middleware = Callable[
    [Context],
    Iterator[Any] | AsyncIterator[Any] | AbstractContextManager[Any] | AbstractAsyncContextManager[Any],
]


def check_middleware(middleware: Middleware) -> None:
    """Raises InvalidField unless `middleware` is a callable of one argument, other than a coroutine function."""
    advice = "middleware takes the context, and yields once or returns a context manager"
    if not callable(middleware) or inspect.iscoroutinefunction(middleware):
        raise InvalidField(f"{advice}; {reprlib.repr(middleware)} does not", field="middleware")
    try:
        signature_of(middleware, follow_wrapped=False).bind("context")
    except TypeError as error:
        raise InvalidField(f"{advice}: {error}", field="middleware") from None


def wrap_in_middleware(
    function: Callable[..., Any], middleware: Sequence[Middleware], *, is_async: bool
) -> Callable[..., Any]:
    """Returns the handler wrapped in the middleware, with the first middleware outermost.

    Async generator middleware is skipped for a handler that is not async. Without middleware, the handler itself is
    returned.
    """
    for one in reversed(middleware):
        if is_async:
            function = _Layer(one, function).acall
        elif not inspect.isasyncgenfunction(inspect.unwrap(one)):
            function = _Layer(one, function).call
    return function


class _Layer:
    """One middleware around a handler.

    If the middleware swallows an exception, the attempt succeeds without a result.
    """

    def __init__(self, middleware: Middleware, inner: Callable[..., Any]) -> None:
        self._middleware = middleware
        self._inner = inner
        self._manager: Callable[[Context], Any] = middleware
        if inspect.isgeneratorfunction(middleware):
            self._manager = contextmanager(middleware)
        elif inspect.isasyncgenfunction(middleware):
            self._manager = asynccontextmanager(middleware)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles the layer for a handler process. `_manager` cannot be pickled, so it is rebuilt there."""
        return _Layer, (self._middleware, self._inner)

    def call(self, context: Context, payload: bytes) -> Any:
        with _Marking(is_middleware=True), self._manager(context), _Marking(is_middleware=False):
            return self._inner(context, payload)

    async def acall(self, context: Context, payload: bytes) -> Any:
        with _Marking(is_middleware=True):
            manager = self._manager(context)
            if hasattr(manager, "__aenter__"):
                async with manager:
                    with _Marking(is_middleware=False):
                        return await self._inner(context, payload)
            else:
                with manager, _Marking(is_middleware=False):
                    return await self._inner(context, payload)


class _Marking:
    """Sets `in_middleware` for a block. It is a class because `contextmanager` is several times slower."""

    __slots__ = ("_is_middleware", "_was_middleware")

    def __init__(self, *, is_middleware: bool) -> None:
        self._is_middleware = is_middleware

    def __enter__(self) -> None:
        self._was_middleware = in_middleware.get()
        in_middleware.set(self._is_middleware)

    def __exit__(self, *_: object) -> None:
        in_middleware.set(self._was_middleware)
