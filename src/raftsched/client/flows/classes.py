"""Finds a class by the name that a journal has stored. It never imports, so stored data cannot load any code."""

import sys
import traceback
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, TypeGuard, cast

# The modules that journals store under another name. These names are stored data, and must never change.
_STORED_MODULES = {
    # A handler process imports the worker's script as `__mp_main__`, and makes `__main__` an alias.
    "__mp_main__": "__main__",
    **{
        f"raftsched.client.{package}.{module}": f"raftsched.client.{module}"
        for package, modules in {
            "attempt": "children dedup draining",
            "types": "access alerts audit backfills broadcasts bulk_actions cluster_values ensured events explanations "
            "forecasts health journals policies progress queues runs schedules searches values workflow_values",
        }.items()
        for module in modules.split()
    },
}
_LOADED_MODULES = {stored: module for module, stored in _STORED_MODULES.items() if stored != "__main__"}


def name_of(kind: type) -> str:
    return f"{_STORED_MODULES.get(kind.__module__, kind.__module__)}:{kind.__qualname__}"


def loaded_class(name: str, base: type = object) -> type | None:
    """Returns the subclass of `base` for which `name_of` gives this name, or None.

    A function that defines a class makes a new one in each call. The one in the callers' variables is then preferred,
    and otherwise the newest.
    """
    return next(loaded_classes(name, base), None)


def loaded_classes(name: str, base: type) -> Iterator[type]:
    """Yields all such classes, in the order of preference."""
    return _named(name, base, chain(_in_module(name), _in_callers(), _subclasses(base)))


def module_class(name: str, base: type) -> type | None:
    """Returns such a class only if its module has it under that name."""
    return next(_named(name, base, _in_module(name)), None)


def is_class(value: object, base: type) -> TypeGuard[type]:
    # `isinstance` would evaluate lazy proxies.
    return issubclass(type(value), type) and issubclass(cast("type", value), base)


def _named(name: str, base: type, candidates: Iterable[object]) -> Iterator[type]:
    return (found for found in candidates if is_class(found, base) and name_of(found) == name)


def _in_module(name: str) -> Iterable[Any]:
    module, _, path = name.partition(":")
    found: Any = sys.modules.get(_LOADED_MODULES.get(module, module))
    for part in path.split("."):
        # A module's `__getattr__` may import.
        found = getattr(found, "__dict__", {}).get(part)
    return [found]


def _in_callers() -> Iterator[Any]:
    for frame, _line in traceback.walk_stack(sys._getframe()):
        yield from list(frame.f_locals.values())


def _subclasses(base: type) -> Iterator[Any]:
    direct: list[type] = type.__subclasses__(base)
    for kind in reversed(direct):
        yield kind
        yield from _subclasses(kind)
