"""A `frozen` decorator for the SDK's value classes: frozen dataclasses whose methods are compiled on first use.

`dataclass` compiles six methods per class, and a program uses few of the SDK's eighty classes. Compiling them all at
import would add a tenth to a short command's run time. Importing the classes lazily saves as much, but the signatures
of `Client` name most of them, and a finalizer that makes a call cannot import anything while Python exits.
"""

from collections.abc import Callable
from dataclasses import FrozenInstanceError, dataclass, field
from typing import Any, TypeVar, dataclass_transform

T = TypeVar("T")

# The attributes that `dataclass` derives from `init`, `repr`, `eq` and `frozen`.
_DEFERRED = ("__init__", "__repr__", "__eq__", "__hash__", "__getstate__", "__setstate__", "__dataclass_params__")


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(*, kw_only: bool = False) -> Callable[[type[T]], type[T]]:
    """Works like `dataclass(frozen=True, slots=True)`, for a class that has a docstring and no base class."""

    def decorate(declared: type[T]) -> type[T]:
        body = {name: value for name, value in vars(declared).items() if name not in ("__dict__", "__weakref__")}
        made = dataclass(init=False, repr=False, eq=False, slots=True, kw_only=kw_only)(declared)

        def complete() -> None:
            """Copies the real methods from an ordinary dataclass with the same body.

            Threads may run this concurrently.
            """
            twin: type = dataclass(frozen=True, slots=True, kw_only=kw_only)(type(made.__name__, (), body))
            for name in _DEFERRED:
                if isinstance(vars(made)[name], _Deferred):
                    setattr(made, name, vars(twin)[name])

        for name in _DEFERRED:
            setattr(made, name, _Deferred(made, name, complete))
        for name, verb in (("__setattr__", "assign to"), ("__delattr__", "delete")):
            setattr(made, name, _guard(made, name, verb))
        return made

    return decorate


def _guard(owner: Any, method: str, verb: str) -> Callable[..., None]:
    """Returns a frozen `__setattr__` or `__delattr__`. Those of `dataclass` work only in their own class."""

    def guarded(self: object, name: str, *value: object) -> None:
        if type(self) is owner or name in owner.__slots__:
            raise FrozenInstanceError(f"cannot {verb} field {name!r}")
        getattr(super(owner, self), method)(name, *value)

    return guarded


class _Deferred:
    """A placeholder for a generated attribute. Reading it compiles and installs the real ones."""

    def __init__(self, owner: type, name: str, complete: Callable[[], None]) -> None:
        self._owner, self._name, self._complete = owner, name, complete

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        self._complete()
        value = vars(self._owner)[self._name]
        return value.__get__(instance, owner) if callable(value) else value
