"""Encodes values of one type as JSON, so that each either decodes to an equal value or is refused.

The check does not depend on the type. It decodes the JSON as the receiver will, and compares the copy with the value.
Where the annotation allows any value or any sequence, a tuple may arrive as a list.

A result gets more tolerance, because refusing it would fail a job whose work is done. Where the annotation allows any
value, it may arrive as plain JSON, such as a date as a string. It may also lose a time zone that cannot travel.

Time zones and unset fields travel beside the JSON; see `traits.py`.
"""

import logging
import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal
from fractions import Fraction
from functools import partial
from itertools import filterfalse
from typing import Any

from pydantic import BaseModel, TypeAdapter, ValidationError
from pydantic_core import PydanticSerializationError, from_json, to_json, to_jsonable_python

from raftsched.client.messages.task_payloads import EVERY_ITEM, Path, with_sorted_sets
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.tasks.advice import change_of, refusal_of
from raftsched.client.tasks.differences import (
    PLAIN_TYPES,
    Difference,
    Kind,
    ValueChanged,
    beyond_tuples,
    compares_every_field,
    differences,
    parts,
    set_paths,
)
from raftsched.client.tasks.layout import Layout
from raftsched.client.tasks.traits import trailer_for, with_traits

logger = logging.getLogger(__name__)

# Pydantic writes this in place of a SecretStr.
_MASK = b'"**********"'
# The schema nodes of types that can contain a set. A custom validator may return one.
_SET_KINDS = ("set", "frozenset", "any", "generator", "function-after", "function-wrap", "function-plain")
# The same for a value with a time zone.
_TIME_KINDS = ("datetime", "time", "function-after", "function-wrap", "function-plain")


class JsonType:
    """The encoder and decoder of one type. `subject` names its values in warnings.

    The methods that encode raise ValueChanged, UnicodeError, and Pydantic's errors of validation and serialization.
    """

    def __init__(self, adapter: TypeAdapter[Any], subject: str) -> None:
        self._subject = subject
        self._layout = layout = Layout(adapter.core_schema)
        # These run for every send or execution, so they are Pydantic's compiled functions, without TypeAdapter's layer.
        self.validate = adapter.validator.validate_python
        self.read: Callable[[bytes], Any] = adapter.validator.validate_json
        if BaseModel in layout.classes:
            self.read = partial(_without_bare_models, self.read)
        self._read_bare = self.read
        self._may_have_traits = layout.has_optional_fields or not layout.kinds.isdisjoint(_TIME_KINDS)
        if self._may_have_traits:
            self.read = partial(_read_with_traits, self.read)
        self._write = adapter.serializer.to_json
        self.has_bytes = "bytes" in layout.kinds
        self._may_have_sets = not layout.kinds.isdisjoint(_SET_KINDS)
        # Validation turns an `Iterable` into an iterator, which is empty once it has been written.
        self._has_iterators = "generator" in layout.kinds
        # Whether `==` compares every part of a value. That is ten times faster than `differences`.
        self._has_exact_equality = all(map(compares_every_field, layout.classes))
        self._may_warn = True

    def encode_arguments(self, given: dict[str, Any]) -> tuple[bytes, tuple[Path, ...]]:
        """Validates arguments strictly. Returns their JSON, in which sets are sorted, and the paths of those sets."""
        if PLAIN_TYPES.issuperset(map(type, given.values())):
            encoded = self._dump(self.validate(given, strict=True))
            if self._read_bare(encoded) == given:
                return encoded, ()
        given = {name: list(value) if isinstance(value, Iterator) else value for name, value in given.items()}
        try:
            encoded, trailer, checked = self._encode(given, strict=True, tolerant=False)
        except ValueChanged as change:
            change.is_conversion = self._tolerates(given)
            raise
        if not self._may_have_sets or b"[" not in encoded:
            return encoded + trailer, ()
        tree = from_json(encoded)
        if not (paths := tuple(dict.fromkeys(set_paths(checked, tree)))):
            return encoded + trailer, ()
        ordered = to_json(with_sorted_sets(tree, set(paths)))
        # A custom serializer may give a meaning to the order of its array, and then that order must stay.
        return (ordered + trailer, paths) if self._arrives(checked, ordered + trailer) else (encoded + trailer, ())

    def encode_unchanged(self, value: object, *, keeps_type: bool = False) -> bytes:
        """Returns the JSON of a value that needs no coercion and arrives exactly. Otherwise returns empty bytes.

        With `keeps_type`, an equal value of another type is not enough, such as a dict for a Counter.
        """
        if type(value) not in PLAIN_TYPES and isinstance(value, Iterator):
            return b""
        try:
            encoded = self._dump(value)
            arrived, trailer = self._received(value, encoded, tolerant=True)
        except Exception:  # noqa: BLE001 - the type's own code has got a value that nothing has validated
            return b""
        if (keeps_type and type(arrived) is not type(value)) or self._differences(value, arrived):
            return b""
        return encoded + trailer

    def allows(self, value: object) -> bool:
        """Whether the value is of this type as it is, so that validation neither refuses nor changes it."""
        try:
            return not (isinstance(value, Iterator) or self._differences(value, self.validate(value, strict=True)))
        except ValidationError:
            return False

    def encode_coerced(self, value: object) -> bytes:
        """Coerces a value to the type, and returns its JSON."""
        given = list(value) if isinstance(value, Iterator) else value
        encoded, trailer, _ = self._encode(given, strict=False, tolerant=True)
        return encoded + trailer

    def is_base64(self, encoded: bytes) -> bool:
        """Whether this JSON stands for bytes, and is their base64. A custom serializer may write another form."""
        if not self.has_bytes or not encoded.startswith(b'"'):
            return False
        value = self.read(encoded)
        url_safe = encoded.replace(b"+", b"-").replace(b"/", b"_")
        return isinstance(value, bytes) and to_json(value, bytes_mode="base64") == url_safe

    def unknown_fields(self, encoded: bytes, decoded: object) -> list[Path]:
        """Returns the paths of the keys in `encoded` that were dropped when it was decoded to `decoded`."""
        try:
            kept = self._dump(self.read(encoded) if self._has_iterators else decoded)
        except (PydanticSerializationError, UnicodeError):
            # A validator has made a value that cannot be written. The schema alone then says which keys are known.
            kept = b"null"
        if kept == without_trailer(encoded):
            return []
        return self._layout.unknown_fields(from_json(encoded), from_json(kept))

    def undeclared_fields(self, encoded: bytes) -> list[Path]:
        """Returns the paths of the keys that no class declares. Unlike decoding, it runs no code of the application."""
        try:
            return self._layout.unknown_fields(from_json(encoded), None)
        except ValueError:
            return []

    def has_undeclared_choice(self, encoded: bytes) -> bool:
        """Whether the JSON has a value that its enum or Literal does not list. It runs no code of the application."""
        try:
            return self._layout.has_unknown_choice(from_json(encoded))
        except ValueError:
            return False

    def _tolerates(self, given: dict[str, Any]) -> bool:
        try:
            self._encode(given, strict=True, tolerant=True)
        except (ValueChanged, ValidationError):
            return False
        return True

    def _encode(self, given: Any, *, strict: bool, tolerant: bool) -> tuple[bytes, bytes, Any]:
        """Returns the JSON, its trailer, and the validated value that it decodes to."""
        try:
            return self._encode_keys(given, strict=strict, tolerant=tolerant, by_alias=True)
        except (ValueChanged, ValidationError) as refusal:
            # A field with only a `serialization_alias` is written under a key from which it is not read.
            try:
                return self._encode_keys(given, strict=strict, tolerant=tolerant, by_alias=False)
            except (ValueChanged, ValidationError):
                raise refusal from None

    def _encode_keys(self, given: Any, *, strict: bool, tolerant: bool, by_alias: bool) -> tuple[bytes, bytes, Any]:
        try:
            checked = self.validate(given, strict=True)
        except ValidationError:
            # Coercion comes second, because it may turn a valid member of a union into another member.
            if strict:
                raise
            checked = self.validate(given)
        encoded = self._dump(checked, by_alias=by_alias)
        if self._has_iterators:
            checked = given
        # Validators may change a value on purpose, so only a loss of information is refused here: Pydantic itself drops
        # the unknown keys of a TypedDict, and rounds a number that is given for a float.
        for difference in self._differences(given, checked):
            if _is_loss(difference, tolerant=tolerant):
                raise ValueChanged(refusal_of(difference), difference.path)
        # Pydantic does not validate the fields of a value that is already an instance of a model. Decoding does.
        arrived, trailer = self._received(checked, encoded, tolerant=tolerant)
        if not (found := self._differences(checked, arrived)):
            return encoded, trailer, checked
        if tolerant and trailer and not all(map(self._is_tolerated, found)):
            # The traits may be the cause. In one ZoneInfo, both passes through a repeated hour are the same key.
            found, trailer = self._differences(checked, self._read_bare(encoded)), b""
        changes = list(beyond_tuples(found, self._allows_list))
        for difference in filterfalse(self._is_tolerated, found) if tolerant else changes:
            if _MASK in encoded and any(map(_is_secret, parts(difference.sent))):
                raise ValueChanged("a secret would arrive as asterisks; let the task look it up")
            raise ValueChanged(refusal_of(difference, is_untyped=self._is_untyped(difference)), difference.path)
        if changes and self._may_warn and not strict:
            self._may_warn = False
            logger.warning("%s changes: %s; annotate it with its exact type", self._subject, change_of(changes[0]))
        return encoded, trailer, checked

    def _received(self, sent: Any, encoded: bytes, *, tolerant: bool) -> tuple[Any, bytes]:
        """Returns what the receiver gets from the value's JSON and its trailer, and that trailer."""
        arrived = self._read_bare(encoded)
        if not (self._may_have_traits and (trailer := trailer_for(sent, arrived, may_lose_zones=tolerant))):
            return arrived, b""
        try:
            return with_traits(arrived, trailer), trailer
        except OverflowError:
            raise ValueChanged("a datetime would leave the range of years in its time zone; give it UTC") from None

    def _dump(self, value: object, *, by_alias: bool = True) -> bytes:
        return self._write(value, by_alias=by_alias, round_trip=True, warnings=False)

    def _differences(self, sent: Any, arrived: Any, path: Path = ()) -> list[Difference]:
        try:
            if sent is arrived or (self._has_exact_equality and sent == arrived):
                return []
        except (TypeError, ValueError, ArithmeticError):
            # Some part has no usable `==`. The comparison below finds which.
            pass
        return [one for one in differences(sent, arrived, path) if one.kind is not Kind.NOT_COMPARABLE]

    def _arrives(self, value: object, encoded: bytes) -> bool:
        try:
            return not any(beyond_tuples(self._differences(value, self.read(encoded)), self._allows_list))
        except ValidationError:
            return False

    def _allows_list(self, path: Path) -> bool:
        return self._layout.is_untyped(path) or self._layout.allows_any_sequence(path)

    def _is_untyped(self, difference: Difference) -> bool:
        kind, path, _, _ = difference
        return kind in (Kind.TYPE, Kind.ITEMS) and self._layout.is_untyped((*path, 0) if kind is Kind.ITEMS else path)

    def _is_tolerated(self, difference: Difference) -> bool:
        """Whether a result may change in this way."""
        _, path, sent, arrived = difference
        if isinstance(sent, tuple | deque) and isinstance(arrived, list) and self._layout.allows_any_sequence(path):
            return all(map(self._is_tolerated, self._differences(list(sent), arrived, path)))
        return self._is_untyped(difference) and _is_plain_json(difference)


def _read_with_traits(read: Callable[[bytes], Any], encoded: bytes) -> Any:
    value = read(encoded)
    try:
        return with_traits(value, encoded)
    except ValueError as why:
        found: Any = {"type": "value_error", "loc": (), "ctx": {"error": why}}
        raise ValidationError.from_exception_data("traits", [found]) from None


def _without_bare_models(read: Callable[[bytes], Any], encoded: bytes) -> Any:
    """Decodes a value. Raises ValidationError if Pydantic has made an instance of BaseModel itself, which is unusable.

    The annotation alone is no reason to refuse a task, because `BaseModel | None` can carry None.
    """
    value = read(encoded)
    for key, branch in value.items() if isinstance(value, dict) else [(None, value)]:
        if any(type(part) is BaseModel for part in parts(branch)):
            why = ValueError("BaseModel has no fields; annotate the value with its own class")
            found: Any = {"type": "value_error", "loc": () if key is None else (str(key),), "ctx": {"error": why}}
            raise ValidationError.from_exception_data("BaseModel", [found])
    return value


def _is_loss(difference: Difference, *, tolerant: bool) -> bool:
    """Whether validation has lost information, and not merely converted a value."""
    sent, arrived = difference.sent, difference.arrived
    if difference.kind is Kind.BASE_CLASS:
        return True
    if difference.kind is Kind.KEYS:
        return len(arrived) < len(sent) and arrived.keys() <= sent.keys()
    is_rounded = isinstance(sent, int | Decimal | Fraction) and isinstance(arrived, float) and arrived == float(sent)
    # The float 0.1 is not equal to Decimal("0.1"), but it has all its digits.
    return is_rounded and not (tolerant and (isinstance(sent, Fraction) or Decimal(repr(arrived)) == sent))


def _is_plain_json(difference: Difference) -> bool:
    """Whether the part has arrived as its own plain JSON, and not as something else, such as its field's default."""
    sent, arrived = difference.sent, difference.arrived
    if not all(map(_has_plain_json, parts(sent))):
        return False
    if difference.path[-1:] == (EVERY_ITEM,):
        return isinstance(arrived, str)
    try:
        plain = from_json(to_json(sent, by_alias=True, round_trip=True))
    except PydanticSerializationError:
        return False
    paths, arrived = set(set_paths(sent, plain)), list(arrived) if difference.kind is Kind.ITEMS else arrived
    return not any(differences(with_sorted_sets(plain, paths), with_sorted_sets(arrived, paths)))


def _has_plain_json(part: object) -> bool:
    """Whether the part's JSON is a form in which the receiver can recognize it without an annotation."""
    if isinstance(part, Mapping):
        # The keys 1 and "1" become the same key.
        return len(to_jsonable_python(dict.fromkeys(part), bytes_mode="base64")) == len(part)
    if isinstance(part, float):
        return math.isfinite(part)
    return not (isinstance(part, bytes | bytearray | Iterator) or _is_secret(part))


def _is_secret(part: object) -> bool:
    return hasattr(part, "get_secret_value")
