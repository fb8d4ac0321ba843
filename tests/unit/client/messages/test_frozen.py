"""A `frozen` class behaves like an ordinary frozen dataclass, whichever operation is used first."""

import copy
import inspect
import subprocess
import sys
from collections.abc import Callable
from dataclasses import KW_ONLY, FrozenInstanceError, asdict, dataclass, field, make_dataclass, replace
from typing import Any

import pytest

from raftsched.client.messages.frozen import frozen


def declared() -> type:
    class Parcel:
        """A parcel."""

        weight: int
        _: KW_ONLY
        to: str = "Ada"
        notes: tuple[str, ...] = field(default_factory=tuple, repr=False, compare=False)

        def __post_init__(self) -> None:
            if self.weight < 0:
                raise ValueError("weight")

    Parcel.__qualname__ = "Parcel"
    return Parcel


def unpickled(kind: Any) -> Any:
    parcel = kind.__new__(kind)
    parcel.__setstate__([1, "Bo", ()])
    return parcel


USES: dict[str, Callable[[Any], object]] = {
    "repr": lambda kind: repr(kind(1, notes=("a",))),
    "equality": lambda kind: (kind(1) == kind(1, notes=("a",)), kind(1) == kind(2), kind(1) == (1, "Ada")),
    "hash": lambda kind: hash(kind(1)),
    "wrong arguments": lambda kind: kind(1, "Bo"),
    "wrong value": lambda kind: kind(-1),
    "assignment": lambda kind: setattr(kind.__new__(kind), "weight", 2),
    "field of a subclass": lambda kind: setattr(type("Big", (kind,), {})(1), "weight", 2),
    "deletion": lambda kind: delattr(kind(1), "weight"),
    "signature": lambda kind: str(inspect.signature(kind)),
    "attributes": lambda kind: (dir(kind), kind.__slots__, kind.__match_args__, kind.__doc__),
    "parameters": lambda kind: repr(kind.__dataclass_params__),
    "replace": lambda kind: asdict(replace(kind(1), to="Bo")),
    "copy": lambda kind: asdict(copy.deepcopy(kind(1))),
    "unpickling": lambda kind: repr(unpickled(kind)),
    "subclass": lambda kind: repr(type("Big", (kind,), {})(1)),
    "frozen subclass": lambda kind: repr(make_dataclass("Big", [("size", int)], bases=(kind,), frozen=True)(1, 2)),
    "mutable subclass": lambda kind: make_dataclass("Big", [], bases=(kind,)),
}


def outcome(use: Callable[[Any], object], kind: type) -> object:
    try:
        return use(kind)
    except (AttributeError, TypeError, ValueError) as error:
        return repr(error)


@pytest.mark.parametrize("kw_only", [False, True])
@pytest.mark.parametrize("first", USES)
def test_every_use_gives_the_outcome_of_an_ordinary_dataclass(first: str, kw_only: bool) -> None:
    deferred: type = frozen(kw_only=kw_only)(declared())
    ordinary: type = dataclass(frozen=True, slots=True, kw_only=kw_only)(declared())
    for use in (USES[first], *USES.values()):
        assert outcome(use, deferred) == outcome(use, ordinary)


def test_only_a_subclass_accepts_new_attributes() -> None:
    """Python 3.11 raises a TypeError for both cases in a dataclass with slots, so that is no reference."""
    kind: Any = frozen()(declared())
    with pytest.raises(FrozenInstanceError, match="colour"):
        kind(1).colour = 2
    big = type("Big", (kind,), {})(1)
    big.colour = 2
    assert big.colour == 2


@pytest.mark.suite("long")
def test_importing_the_sdk_compiles_the_methods_of_few_classes() -> None:
    program = """if True:
        import dataclasses, inspect
        from raftsched import client
        exported = [getattr(client, name) for name in client.__all__]
        kinds = [kind for kind in exported if inspect.isclass(kind) and dataclasses.is_dataclass(kind)]
        print(len(kinds), sum(inspect.isfunction(vars(kind)["__init__"]) for kind in kinds))
    """
    kinds, compiled = map(int, subprocess.check_output([sys.executable, "-c", program]).split())
    assert compiled < kinds / 10
