"""Adapts a task's function to the handler interface: decodes its arguments from the payload, and encodes its result."""

import functools
import importlib
import inspect
import os
import sys
import typing
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raftsched.client.errors import InvalidField
from raftsched.client.tasks.fork_guard import delays_forks
from raftsched.client.transport.lazy import LazyAttribute
from raftsched.common import system
from raftsched.common.annotations import annotations_of, signature_of

if TYPE_CHECKING:
    from raftsched.client.tasks.codec import Codec

_BY_NAME = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)


class Body:
    """A task's function and its handler name. `run` and `arun` have the handler signature (context, payload)."""

    def __init__(self, function: Callable[..., Any], name: str, around: Callable[..., Any] | None = None) -> None:
        """`around` is a decorator for the function's calls."""
        self.function = function
        self.name = name
        self.signature = signature_of(function)
        by_name = all(parameter.kind in _BY_NAME for parameter in self.signature.parameters.values())
        self._call = function if by_name and _takes_names(function, self.signature) else self._call_positionally
        if around is not None:
            self._call = around(self._call)

    @LazyAttribute
    @delays_forks
    def codec(self) -> "Codec":
        """The converter of the task's arguments and result to and from JSON.

        It is built lazily, because annotations may name classes that are defined later, and importing Pydantic takes
        0.1 s.
        """
        with system.signals_deferred():
            from raftsched.client.tasks.codec import Codec

            return Codec(self.function, self.name)

    def have_equal_arguments(self, payload: bytes, other: bytes) -> bool:
        return self.codec.have_equal_arguments(payload, other)

    def check_fields(self, payload: bytes) -> None:
        self.codec.check_fields(payload)

    def decode_result(self, result: bytes) -> Any:
        return self.codec.decode_result(result)

    def run(self, _context: object, payload: bytes) -> bytes | None:
        codec = self.codec
        return codec.encode_result(self._call(**codec.decode_arguments(payload)))

    async def arun(self, _context: object, payload: bytes) -> bytes | None:
        codec = self.codec
        return codec.encode_result(await self._call(**codec.decode_arguments(payload)))

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles the function by name.

        Plain pickling fails, because `@app.task` has bound that name to the Task object.
        """
        return _imported, (self.function.__module__, self.function.__qualname__, self.name)

    def _call_positionally(self, /, **arguments: Any) -> Any:
        bound = self.signature.bind_partial()
        bound.arguments.update(arguments)
        bound.apply_defaults()
        return self.function(*bound.args, **bound.kwargs)


def return_annotation(function: Callable[..., Any]) -> tuple[Any, str]:
    """Returns the function's return type, whatever its parameters are, and its name. Raises InvalidField."""
    function = inspect.unwrap(function)
    name = getattr(function, "__qualname__", type(function).__name__)
    annotation = annotations_of(function).get("return", Any)
    try:
        hints = typing.get_type_hints(_returning(annotation), getattr(function, "__globals__", {}), include_extras=True)
    except NameError as error:
        raise InvalidField(f"the return type of {name} is needed at run time: {error}", field="function") from None
    return hints["return"], name


def result_codec(annotation: Any, name: str) -> "Codec":
    """Returns a codec for results of this type, from the function `name`. Raises InvalidField."""
    try:
        hash(annotation)
    except TypeError:
        return _result_codec.__wrapped__(annotation, name)
    return _result_codec(annotation, name)


@functools.lru_cache(maxsize=256)
def _result_codec(annotation: Any, name: str) -> "Codec":
    return Body(_returning(annotation), name).codec


def _returning(annotation: Any) -> Callable[[], None]:
    def function() -> None: ...

    function.__annotations__ = {"return": annotation}
    return function


def _takes_names(function: Callable[..., Any], signature: inspect.Signature) -> bool:
    """Whether the function accepts the signature's parameters as keywords.

    A decorator's wrapper may name them differently from the signature that it advertises.
    """
    try:
        signature_of(function, follow_wrapped=False).bind(**signature.parameters)
    except (TypeError, ValueError):
        return False
    return True


@functools.cache
def _imported(module: str, qualified_name: str, name: str) -> Body:
    found: Any = functools.reduce(getattr, qualified_name.split("."), importlib.import_module(module))
    # This unpickles a Body. The function's name usually resolves to the Task object that `@app.task` has bound to it,
    # which can be called like the bare function.
    return Body(found, name)


def default_name(function: Callable[..., Any]) -> str:
    """Returns "module.function"."""
    return f"{importable_name(getattr(function, '__module__', None) or '').strip('<>')}.{function.__name__}"


def importable_name(module: str) -> str:
    """Returns the module's name, or for a script the name under which it would be imported."""
    if module not in ("__main__", "__mp_main__"):
        return module
    main = sys.modules[module]
    file = getattr(main, "__file__", None) or "__main__"
    return main.__spec__.name if main.__spec__ else os.path.splitext(os.path.basename(file))[0]
