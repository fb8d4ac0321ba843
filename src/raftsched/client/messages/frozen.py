"""A `frozen` decorator for the SDK's value classes: frozen dataclasses whose methods are compiled on first use.

`dataclass` compiles six methods per class, and a program uses few of the SDK's seventy classes. Compiling them all at
import would take a sixth of a short command's run time.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar, dataclass_transform

T = TypeVar("T")

# The attributes that `dataclass` derives from `init`, `repr`, `eq` and `frozen`.
_DEFERRED = (
    *("__init__", "__repr__", "__eq__", "__hash__", "__setattr__", "__delattr__"),
    *("__getstate__", "__setstate__", "__dataclass_params__"),
)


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
            # A frozen dataclass's `__setattr__` and `__delattr__` refer to their class through a closure. It must point
            # to `made`, the class that receives the methods, instead of `twin`, the ordinary dataclass.
            for name in ("__setattr__", "__delattr__"):
                for cell in vars(twin)[name].__closure__ or ():
                    if cell.cell_contents is twin:
                        cell.cell_contents = made
            for name in _DEFERRED:
                if isinstance(vars(made)[name], _Deferred):
                    setattr(made, name, vars(twin)[name])

        for name in _DEFERRED:
            setattr(made, name, _Deferred(made, name, complete))
        return made

    return decorate


class _Deferred:
    """A placeholder for a generated attribute. Reading it compiles and installs the real ones."""

    def __init__(self, owner: type, name: str, complete: Callable[[], None]) -> None:
        self._owner, self._name, self._complete = owner, name, complete

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        self._complete()
        value = vars(self._owner)[self._name]
        return value.__get__(instance, owner) if callable(value) else value
