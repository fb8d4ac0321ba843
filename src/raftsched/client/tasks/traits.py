"""Carries the *traits* of a value, which neither its JSON nor `==` shows: time zones, and the unset fields of models.

The traits travel as JSON in the document's trailer (`messages/trailers.py`). They have the structure of the value:

    {"visit": {"-": ["note"], "times": ["Europe/Berlin"]}}

A datetime has the name of its zone. A class or a mapping has an object, in which "-" lists a model's unset fields. A
collection has an array, with a single item if all its items agree. A mapping whose keys are not strings counts as a
collection of its keys and values. A part that arrives as plain JSON has no traits.

A zone without a name that ZoneInfo can load cannot travel, so its times keep only their UTC offset.
"""

import dataclasses
import functools
import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Set
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel
from pydantic_core import from_json, to_json

from raftsched.client.messages.trailers import trailer_data, trailer_of
from raftsched.client.tasks.differences import ValueChanged

_UNSET = "-"
_WITHOUT_TRAITS = frozenset({str, int, bool, float, bytes, type(None), date, Decimal, UUID})
# dateutil's classes for "the zone of this host", in which botocore returns its times. Nobody has chosen that zone, and
# the receiver's host may have another, so the offset says all that such a time means.
_HOST_ZONES = ("tzlocal", "tzwinlocal")


def trailer_for(sent: Any, arrived: Any, *, may_lose_zones: bool) -> bytes:
    """Returns the trailer of a value whose JSON decodes to `arrived`; empty without traits. Raises ValueChanged."""
    traits = _Finder(may_lose_zones).of(sent, arrived)
    return b"" if traits is None else trailer_of(to_json(traits))


def with_traits(value: Any, document: bytes) -> Any:
    """Gives a value that was just decoded the traits in its document's trailer. Raises ValueError."""
    return _restored(value, from_json(data)) if (data := trailer_data(document)) else value


class _Finder:
    """Finds the traits that a value has, and that the copy from its bare JSON lacks."""

    __slots__ = ("_may_lose_zones",)

    def __init__(self, may_lose_zones: bool) -> None:
        self._may_lose_zones = may_lose_zones

    def of(self, sent: Any, arrived: Any) -> Any:
        kind = type(arrived)
        if kind in _WITHOUT_TRAITS:
            return None
        if kind is dict and type(sent) is dict:
            return self._of_mapping(sent, arrived)
        if hasattr(kind, "__pydantic_root_model__"):
            return self._of_model(sent, arrived) if hasattr(sent, "__pydantic_fields_set__") else None
        if isinstance(arrived, datetime):
            return self._zone_name(sent) if isinstance(sent, datetime) else None
        if isinstance(arrived, time) and isinstance(sent, time) and sent.tzinfo and not arrived.tzinfo:
            raise ValueChanged("a time of day would lose its time zone; send the zone beside it, or send a datetime")
        if isinstance(arrived, list | tuple | deque):
            return self._of_items(sent, arrived) if isinstance(sent, list | tuple | deque) else None
        if dataclasses.is_dataclass(kind):
            return self._of_named(_attributes(sent), _attributes(arrived)) if isinstance(sent, kind) else None
        if isinstance(arrived, Mapping):
            return self._of_mapping(sent, arrived) if isinstance(sent, Mapping) else None
        if isinstance(arrived, Set) and isinstance(sent, Set):
            return self._of_set(sent, arrived)
        return self._of_items(sent, sent) if isinstance(arrived, Iterator) and isinstance(sent, list | tuple) else None

    def _of_model(self, sent: BaseModel, arrived: BaseModel) -> Any:
        traits = self._of_named(sent.__dict__, arrived.__dict__)
        if unset := arrived.__pydantic_fields_set__ - sent.__pydantic_fields_set__:
            return {_UNSET: sorted(unset), **traits} if traits else {_UNSET: sorted(unset)}
        return traits

    def _of_named(self, sent: Mapping[str, Any], arrived: Mapping[str, Any]) -> Any:
        found = {}
        for name, part in arrived.items():
            if type(part) not in _WITHOUT_TRAITS and (traits := self.of(sent.get(name), part)) is not None:
                found[name] = traits
        return found or None

    def _of_mapping(self, sent: Mapping[Any, Any], arrived: Mapping[Any, Any]) -> Any:
        for key in arrived:
            if type(key) is not str:
                return self._of_items(sent.items(), arrived.items())
        return self._of_named(sent, arrived)

    def _of_items(self, sent: Iterable[Any], arrived: Iterable[Any]) -> Any:
        if _WITHOUT_TRAITS.issuperset(map(type, arrived)):
            return None
        found = list(map(self.of, sent, arrived))
        return None if not any(found) else found[:1] if found.count(found[0]) == len(found) else found

    def _of_set(self, sent: Set[Any], arrived: Set[Any]) -> Any:
        if _WITHOUT_TRAITS.issuperset(map(type, arrived)):
            return None
        copies = {item: item for item in arrived}
        found = self._of_items(sent, [copies.get(item, item) for item in sent])
        if found is not None and len(found) > 1:
            raise ValueChanged("the items of a set differ in their time zones or unset fields; send a list")
        return found

    def _zone_name(self, moment: datetime) -> str | None:
        """Returns None for a naive time, and for a time that travels with only its offset, which the JSON has."""
        if (zone := moment.tzinfo) is None:
            return None
        # The second attribute is that of pytz.
        name: str | None = getattr(zone, "key", None) or getattr(zone, "zone", None)
        if name is not None and _is_zone_name(name):
            return name
        if zone.utcoffset(None) is not None or self._may_lose_zones or type(zone).__name__ in _HOST_ZONES:
            return None
        what = f"a {type(zone).__name__}" if name is None else f"whose key {name!r} is not the name of a zone"
        raise ValueChanged(
            f"a datetime would lose its time zone, {what}; convert it with astimezone(UTC), or to a zone such as"
            " ZoneInfo('Europe/Berlin')"
        )


@functools.lru_cache(maxsize=1_024)
def _is_zone_name(key: str) -> bool:
    """A zone that was read from a file may have any key, such as "local"."""
    try:
        ZoneInfo(key)
    except (KeyError, OSError, ValueError):
        return False
    return True


def _attributes(value: Any) -> dict[str, Any]:
    return {name: getattr(value, name, None) for name in value.__dataclass_fields__}


def _restored(value: Any, traits: Any) -> Any:
    """Traits that do not match the value are skipped, since the receiver may have another version of its type."""
    if isinstance(traits, str):
        return _in_zone(value, traits) if isinstance(value, datetime) and value.tzinfo else value
    if isinstance(traits, list):
        return _with_restored_items(value, traits) if traits else value
    if not isinstance(traits, dict):
        return value
    if isinstance(value, dict):
        for name in traits.keys() & value.keys():
            value[name] = _restored(value[name], traits[name])
    elif isinstance(value, BaseModel):
        value.__pydantic_fields_set__.difference_update(traits.get(_UNSET, ()))
        _restored(value.__dict__, traits)
    elif dataclasses.is_dataclass(value):
        for name in traits.keys() & value.__dataclass_fields__.keys():
            object.__setattr__(value, name, _restored(getattr(value, name), traits[name]))
    return value


def _with_restored_items(value: Any, traits: list[Any]) -> Any:
    if not isinstance(value, dict | list | tuple | deque | set | frozenset | Iterator):
        return value
    items = map(_restored, value.items() if isinstance(value, dict) else value, itertools.cycle(traits))
    if isinstance(value, Iterator):
        return items
    if isinstance(value, tuple | frozenset):
        return getattr(value, "_make", type(value))(items)
    restored = list(items)
    value.clear()
    if isinstance(value, dict):
        # A Counter would count the pairs of a list.
        value.update(dict(restored))
    else:
        (value.update if isinstance(value, set) else value.extend)(restored)
    return value


def _in_zone(moment: datetime, name: str) -> datetime:
    try:
        zone = ZoneInfo(name)
    except (KeyError, OSError):
        raise ValueError(f"this machine lacks the time zone {name!r}; install the package tzdata") from None
    # A conversion would move a local time that a clock change skips.
    for fold in (0, 1):
        if (local := moment.replace(tzinfo=zone, fold=fold)).utcoffset() == moment.utcoffset():
            return local
    return moment.astimezone(zone)
