"""Compares a value with its decoded copy, part by part, and finds the sets in a value's JSON.

Python's `==` cannot do this alone. It says that NaN has changed, it skips a field with `compare=False`, it compares a
dataclass with `eq=False` by identity, and it does not say which part differs.
"""

import dataclasses
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from datetime import datetime
from decimal import Decimal
from enum import Enum, auto
from typing import Any, NamedTuple

from pydantic import BaseModel, RootModel

from raftsched.client.messages.task_payloads import EVERY_ITEM, Path

# The types whose equality is exact, and whose values have no parts.
PLAIN_TYPES = frozenset({str, int, bool, type(None)})
_SEQUENCES = (list, tuple, deque)
# Stands for an attribute that is not set.
_UNSET = object()


class ValueChanged(Exception):
    """A value would not arrive as it was sent. `path` leads to the part that would change."""

    # Whether the value would only be converted, as a result may be: for example, a date to a string.
    is_conversion = False

    def __init__(self, message: str, path: Path = ()) -> None:
        super().__init__(message)
        self.path = path


class Kind(Enum):
    """How a part of a value differs from its copy."""

    VALUE = auto()
    TYPE = auto()
    # A mapping has lost keys.
    KEYS = auto()
    # A set has as many items as its copy, but other ones.
    ITEMS = auto()
    # An instance of a subclass has become an instance of its base class. Their common fields are compared separately.
    BASE_CLASS = auto()
    # The type's `==` gives no truth value, so nothing is known.
    NOT_COMPARABLE = auto()


class Difference(NamedTuple):
    """A part of a value, at `path`, that differs from the same part of the copy."""

    kind: Kind
    path: Path
    sent: Any
    arrived: Any


def differences(sent: Any, arrived: Any, path: Path = ()) -> Iterator[Difference]:
    """Yields each part of `sent` that is not equal in `arrived`. It consumes the iterators in `arrived`."""
    pairs: Any = ()
    if isinstance(sent, Iterator):
        yield Difference(Kind.VALUE, path, sent, arrived)
    elif (fields := _fields(arrived)) is not None and isinstance(sent, type(arrived)):
        if _class_of(sent) is not _class_of(arrived):
            yield Difference(Kind.BASE_CLASS, path, sent, arrived)
        else:
            fields = {**dict.fromkeys(_fields(sent) or (), _UNSET), **fields}
        if isinstance(arrived, RootModel):
            yield from differences(sent.root, fields.pop("root"), path)
        own = _fields(sent) or {}
        pairs = ((name, own.get(name, _UNSET), part) for name, part in fields.items())
    elif isinstance(sent, Mapping) and isinstance(arrived, Mapping):
        if len(sent) != len(arrived):
            yield Difference(Kind.KEYS, path, sent, arrived)
        elif isinstance(sent, OrderedDict) and isinstance(arrived, OrderedDict) and [*sent] != [*arrived]:
            yield Difference(Kind.VALUE, path, sent, arrived)
        elif sent.keys() == arrived.keys():
            pairs = ((key, part, arrived[key]) for key, part in sent.items())
        else:
            for key, other_key in zip(sent, arrived, strict=True):
                yield from differences(key, other_key, (*path, EVERY_ITEM))
            pairs = zip(sent, sent.values(), arrived.values(), strict=True)
    elif isinstance(sent, Set) and isinstance(arrived, Set):
        yield from _set_differences(sent, arrived, path)
    elif isinstance(arrived, Iterator) and isinstance(sent, Iterable):
        collect = set if isinstance(sent, Set) else list
        yield from differences(collect(sent), collect(arrived), path)
    elif any(isinstance(sent, kind) and isinstance(arrived, kind) for kind in _SEQUENCES) and len(sent) == len(arrived):
        pairs = zip(range(len(sent)), sent, arrived, strict=True)
    elif (kind := _leaf_difference(sent, arrived)) is not None:
        yield Difference(kind, path, sent, arrived)
    for key, part, other in pairs:
        if part is not other and not (type(part) in PLAIN_TYPES and part == other):
            yield from differences(part, other, (*path, key))


def beyond_tuples(
    found: Iterable[Difference], allows_list: Callable[[Path], bool] = lambda _: True
) -> Iterator[Difference]:
    """Yields the differences that remain if a tuple may arrive as a list. A named tuple may not: it loses its names."""
    for difference in found:
        _, path, sent, arrived = difference
        if type(sent) is tuple and type(arrived) is list and allows_list(path):
            yield from beyond_tuples(differences(list(sent), arrived, path), allows_list)
        else:
            yield difference


def compares_every_field(kind: Any) -> bool:
    """Whether the `==` of a model or dataclass is the generated one, and leaves out no field."""
    if issubclass(kind, BaseModel):
        return kind.__eq__ is BaseModel.__eq__
    # `dataclass` compiles its methods from a string, so they have no source file.
    code = getattr(vars(kind).get("__eq__"), "__code__", None)
    return code is not None and code.co_filename == "<string>" and all(one.compare for one in dataclasses.fields(kind))


def parts(value: Any) -> Iterator[Any]:
    """Yields the value and everything in it, including the keys of mappings."""
    yield value
    inner: Any = ()
    if isinstance(value, Mapping):
        inner = (*value, *value.values())
    elif isinstance(value, (*_SEQUENCES, Set)):
        inner = value
    elif (fields := _fields(value)) is not None:
        inner = fields.values()
    for part in inner:
        yield from parts(part)


def set_paths(value: Any, tree: Any, path: Path = ()) -> Iterator[Path]:
    """Yields the path of each array in `tree`, the value's parsed JSON, that stands for a set."""
    pairs: Any = ()
    if isinstance(value, RootModel):
        yield from set_paths(value.root, tree, path)
    elif isinstance(value, Set) and isinstance(tree, list) and len(value) == len(tree):
        yield path
        pairs = ((EVERY_ITEM, *pair) for pair in zip(value, tree, strict=True))
    elif isinstance(value, _SEQUENCES) and isinstance(tree, list):
        pairs = zip(range(len(tree)), value, tree, strict=False)
    elif isinstance(tree, dict):
        fields = value if isinstance(value, Mapping) else _fields(value) or {}
        # An alias may have renamed a key, but the keys keep their order.
        by_position = dict(zip(tree, fields.values(), strict=False))
        pairs = ((key, fields.get(key, by_position.get(key)), branch) for key, branch in tree.items())
    for key, part, branch in pairs:
        if isinstance(branch, list | dict):
            yield from set_paths(part, branch, (*path, key))


def _fields(value: Any) -> dict[str, Any] | None:
    """Returns the fields of a model or a dataclass by name, and None for any other value.

    A model's extra fields and private attributes are included, as they are in its `==`.
    """
    if isinstance(value, BaseModel):
        declared = {name: value.__dict__.get(name, _UNSET) for name in type(value).model_fields}
        return declared | (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, _UNSET) for field in dataclasses.fields(value)}
    return None


def _class_of(value: Any) -> Any:
    """Returns the value's class. A generic model counts as the same class with any type arguments."""
    return (isinstance(value, BaseModel) and value.__pydantic_generic_metadata__["origin"]) or type(value)


def _set_differences(sent: Set[Any], arrived: Set[Any], path: Path) -> Iterator[Difference]:
    """Compares the items that only one set has. A lookup misses a NaN, and any object that compares by identity."""
    if len(sent) != len(arrived):
        yield Difference(Kind.VALUE, path, sent, arrived)
        return
    unpaired = [item for item in arrived if item not in sent]
    for item in (item for item in sent if item not in arrived):
        twins = (at for at, other in enumerate(unpaired) if not any(differences(item, other)))
        if (twin := next(twins, None)) is None:
            yield Difference(Kind.ITEMS, path, sent, arrived)
            return
        del unpaired[twin]


def _leaf_difference(sent: Any, arrived: Any) -> Kind | None:
    is_related = isinstance(sent, type(arrived))
    if is_related and _compares_by_identity(type(arrived)) and not isinstance(arrived, Enum | type | None):
        # The class compares by identity, so its attributes are all that can be compared.
        if not getattr(arrived, "__dict__", None):
            return None if sent is arrived else Kind.NOT_COMPARABLE
        return Kind.VALUE if any(differences(vars(sent), vars(arrived))) else None
    if _is_nan(sent) and _is_nan(arrived):
        return None
    if isinstance(sent, datetime) and isinstance(arrived, datetime):
        # A local time that a clock change repeats or skips is equal to no time in another zone, not even to the same
        # instant. Subtraction has no such exception.
        is_same = (sent.utcoffset() is None) == (arrived.utcoffset() is None) and not sent - arrived
        return None if is_same else Kind.VALUE
    try:
        if sent == arrived:
            return None
    except (TypeError, ValueError, ArithmeticError):
        # The `==` of an array returns an array, which has no truth value.
        return Kind.NOT_COMPARABLE if is_related else Kind.TYPE
    return Kind.VALUE if is_related else Kind.TYPE


def _compares_by_identity(kind: Any) -> bool:
    return kind.__eq__ is object.__eq__


def _is_nan(value: Any) -> bool:
    return value.is_nan() if isinstance(value, Decimal) else isinstance(value, float) and math.isnan(value)
