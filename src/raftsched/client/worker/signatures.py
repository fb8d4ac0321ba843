"""Adapts handlers that take only (context) to the (context, payload) signature with which the worker calls them."""

import functools
import inspect
import reprlib
import traceback
from collections.abc import Callable
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.common.annotations import signature_of


def with_two_arguments(function: Callable[..., Any], *, is_async: bool) -> Callable[..., Any]:
    """Returns the handler as a function of (context, payload). Raises InvalidField if neither form fits."""
    if not callable(function):
        raise InvalidField(f"a handler is a function, not {reprlib.repr(function)}", field="function")
    if hasattr(function, "__wrapped__"):
        decorated = _Decorated(function)
        return decorated.acall if is_async else decorated.call
    try:
        signature = signature_of(function, follow_wrapped=False)
    except ValueError:
        # Some functions written in C have no signature.
        return function
    if _accepts(signature, "context", "payload"):
        return function
    if _accepts(signature, "context"):
        return functools.partial(_without_payload, function)
    name = getattr(function, "__name__", type(function).__name__)
    raise InvalidField(
        f"a handler takes (context, payload) or (context), but {name} takes {signature}", field="function"
    )


def _accepts(signature: inspect.Signature, *arguments: str) -> bool:
    try:
        signature.bind(*arguments)
    except TypeError:
        return False
    return True


def _without_payload(function: Callable[..., Any], context: object, _payload: bytes) -> Any:
    return function(context)


class _Decorated:
    """A decorated handler. The decorator may forward its arguments, consume them or add others.

    The signature does not distinguish these cases. So the first call passes both arguments. If Python then raises a
    TypeError for too many arguments, the handler's body has not started, and the call is repeated with the context
    alone. That call also clears `_takes_payload`, permanently, so that later calls pass only the context.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._takes_payload = True

    def call(self, context: object, payload: bytes) -> Any:
        if self._takes_payload:
            try:
                return self._function(context, payload)
            except TypeError as error:
                if not self._is_too_many_arguments(error):
                    raise
                self._takes_payload = False
        return self._function(context)

    async def acall(self, context: object, payload: bytes) -> Any:
        if self._takes_payload:
            try:
                return await self._function(context, payload)
            except TypeError as error:
                if not self._is_too_many_arguments(error):
                    raise
                self._takes_payload = False
        return await self._function(context)

    def _is_too_many_arguments(self, error: TypeError) -> bool:
        """Whether the error says that the handler got too many arguments. An error from its body never counts."""
        handler = inspect.unwrap(self._function)
        code = getattr(handler, "__code__", None)
        if code is None or any(frame.f_code is code for frame, _ in traceback.walk_tb(error.__traceback__)):
            return False
        return str(error).startswith(f"{handler.__qualname__}() takes ")
