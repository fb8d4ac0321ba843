"""Stores a step's error as JSON, and rebuilds it so that the code which caught it catches it again (rule J3).

The JSON lists the error, and then the errors that it refers to by index: its cause, the members of a group, and errors
in attributes. No constructor of the application runs, because its parameters need not be the error's `args`.

What could not be stored raises when it is read, so that no later run continues with a default in its place.

A program may read all of it back, so it loses only unmistakable secrets. The node masks the rest for other readers.
"""

import asyncio
import dataclasses
import inspect
import json
import logging
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from types import BuiltinFunctionType, MemberDescriptorType
from typing import Any, cast

from raftsched.client.flows import pydantic_errors
from raftsched.client.flows.classes import loaded_class, name_of
from raftsched.client.flows.error_classes import ErrorClasses
from raftsched.client.messages.failure_reports import class_names, truncate
from raftsched.client.messages.results import to_compact_json
from raftsched.client.outcomes import StepFailed
from raftsched.client.tasks.shapes import Shape, Shapes
from raftsched.common import masking
from raftsched.v1.child_pb2 import StepError

logger = logging.getLogger(__name__)

# See StepError in child.proto.
_MAX_DETAILS_BYTES = 16 * 1024
_SMALLEST_PART_BYTES = 64
# The limits on the JSON of one argument or attribute, and on the number of errors. They are tried in turn until the
# details fit.
_LIMITS = ((4096, 20), (512, 20), (_SMALLEST_PART_BYTES, 20), (_SMALLEST_PART_BYTES, 1))
# With the last of these limits, an error keeps this many arguments, and as many attributes.
_FEW_PARTS = 10
# The details of a step that the handler has cancelled, as `asyncio.timeout` does.
INTERRUPTED = b'{"interrupted":true}'
_SECRET_HEADER = re.compile("cookie|auth|token|secret|key|session", re.IGNORECASE)


def stored_error(
    error: BaseException,
    pause_ms: int | None = None,
    *,
    is_last_try: bool = False,
    is_spared: bool = False,
    context: object = None,
) -> StepError:
    """`pause_ms` is the time until the step's next try. `is_last_try` says that its policy allows no more (J14).

    `is_spared` says that the failure has used up no try. `context` is that of the handler that gets the error.
    """
    if isinstance(error, asyncio.CancelledError):
        return StepError(message="the handler has cancelled the step", error_class="TimeoutError", details=INTERRUPTED)
    stored = StepError(message=truncate(_text(error)), error_class=class_names(error)[0])
    verdict = {"last_try": True} if is_last_try else {} if pause_ms is None else {"pause_ms": pause_ms}
    if is_spared:
        verdict["spared"] = True
    if verdict:
        stored.details = to_compact_json(verdict).encode()
    classes = ErrorClasses(context)
    for limit_bytes, max_errors in _LIMITS:
        records = (writer := _Writer(classes, limit_bytes, max_errors)).records(error)
        details = to_compact_json({"partial": writer.is_partial, "python": records, **verdict}).encode(errors="replace")
        if len(details) <= _MAX_DETAILS_BYTES:
            stored.details = details
            break
    return stored


def rebuilt_error(stored: StepError, context: object = None) -> BaseException:
    """Returns a plain StepFailed for an error of another SDK."""
    if stored.details == INTERRUPTED:
        return TimeoutError()
    with _Optional("its class"):
        return _Reader(ErrorClasses(context), json.loads(stored.details)["python"]).error(0)
    return StepFailed(stored.message, stored.error_class)


def stored_pause_ms(stored: StepError) -> int | None:
    """Returns the pause that follows this error; None if the handler has got the error."""
    with _Optional("its pause"):
        if b'"pause_ms"' in stored.details and type(pause_ms := json.loads(stored.details).get("pause_ms")) is int:
            return pause_ms
    return None


def was_last_try(stored: StepError) -> bool:
    """Whether the step's retry policy has allowed no further try after this error."""
    return _has_flag(stored, "last_try")


def was_spared(stored: StepError) -> bool:
    return _has_flag(stored, "spared")


def _has_flag(stored: StepError, name: str) -> bool:
    with _Optional("its verdict"):
        return name.encode() in stored.details and json.loads(stored.details).get(name) is True
    return False


class _Writer(Shapes):
    def __init__(self, classes: ErrorClasses, limit_bytes: int, max_errors: int) -> None:
        super().__init__("an error")
        self.is_partial = False
        self._error_classes = classes
        self._limit_bytes, self._max_errors = limit_bytes, max_errors
        self._errors: list[BaseException] = []

    def records(self, error: BaseException) -> list[dict[str, Any]]:
        self._add(error)
        # The list grows while it is read.
        return [self._record(one) for one in self._errors]

    def split(self, value: Any) -> tuple[Any, Shape]:
        if isinstance(value, bytes | bytearray):
            # Their JSON is Base64, in which no secret would be recognized.
            text = masking.mask_data(value.decode(errors="surrogateescape"))
            value = type(value)(text.encode(errors="surrogateescape"))
        if not isinstance(value, BaseException):
            plain, shape = super().split(value)
            if isinstance(plain, dict):
                return {masking.mask_data(key): item for key, item in plain.items()}, shape
            return masking.mask_data(plain) if isinstance(plain, str) else plain, shape
        if not any(one is value for one in self._errors):
            if len(self._errors) >= self._max_errors:
                raise ValueError("too many errors")
            self._add(value)
        return [one is value for one in self._errors].index(True), ["error", None]

    def _split_other(self, value: Any) -> tuple[Any, Shape]:
        """If a class refuses its masked JSON, its fields are stored one by one, and a single value as plain JSON."""
        plain, shape = super()._split_other(value)
        if (masked := masking.mask_document(plain, lambda _name, text: masking.mask_data(text))) == plain:
            return plain, shape
        with _Optional("the validation of a masked value"):
            self.join(masked, shape)
            return masked, shape
        if names := _field_names(type(value)):
            return {name: self.split(getattr(value, name)) for name in names}, ["fields", name_of(type(value))]
        return masked, None

    def _add(self, error: BaseException) -> None:
        """Whatever the limit, a group keeps a member of each class, so that every `except*` matches as before."""
        for one in _representatives(error, set()):
            if not any(one is known for known in self._errors):
                self._errors.append(one)

    def _cut_text(self, value: object) -> str:
        return masking.mask_data(_text(value)).encode(errors="replace")[: self._limit_bytes].decode(errors="ignore")

    def _record(self, error: BaseException) -> dict[str, Any]:
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        args, given = error.args, dict(_attributes(error))
        if self._max_errors == 1:
            self.is_partial = True
            args, given = args[:_FEW_PARTS], dict(islice(given.items(), _FEW_PARTS))
        attributes = {name: part for name, value in given.items() if (part := self._part(value))}
        if "response" in vars(error) and "response" not in attributes:
            with _Optional("its response"):
                attributes["response"] = self._response(vars(error)["response"])
        record = {
            **self._error_classes.described(type(error)),
            "text": self._cut_text(error),
            "members": list(filter(None, map(self._part, members))),
            "args": [self._part(one) or (self._cut_text(one), None) for one in args],
            "attributes": attributes,
        }
        if lost := [name for name in given if name not in attributes and not _is_built_in(error, name)]:
            record["lost"] = lost
        # With the smallest limit, the rest of the error is kept without these.
        if pydantic_errors.is_its_class(type(error)) and self._limit_bytes > _SMALLEST_PART_BYTES:
            with _Optional("its errors"):
                record["pydantic"] = pydantic_errors.split(error, self._part)
        return record

    def _response(self, response: Any) -> tuple[Any, Shape]:
        """Keeps an HTTP response's status, body and headers. Its other objects, such as the request, have secrets."""
        simple = {name: one for name, one in vars(response).items() if isinstance(one, int | str | bytes | None)}
        parts = {name: part for name, one in simple.items() if (part := self._part(one))}
        if isinstance(headers := vars(response).get("headers"), Mapping):
            public = {name: one for name, one in headers.items() if not _SECRET_HEADER.search(name)}
            if part := self._part(public):
                parts["headers"] = part, ["mapping", name_of(type(headers))]
        return parts, ["object", name_of(type(response))]

    def _part(self, value: object) -> tuple[Any, Shape] | None:
        with _Optional(f"a {type(value).__name__}"):
            part = self.split(value)
            if len(to_compact_json(part)) <= self._limit_bytes:
                return part
        self.is_partial = True
        return None


class _Reader(Shapes):
    def __init__(self, classes: ErrorClasses, records: list[dict[str, Any]]) -> None:
        super().__init__("an error")
        self._error_classes = classes
        self._records = records
        self._errors: dict[int, BaseException] = {}

    def join(self, plain: Any, shape: Shape) -> Any:
        kind: Any
        match shape:
            case ["error", None]:
                return self.error(plain)
            case ["mapping", name] if kind := loaded_class(name, Mapping):
                return kind(dict(self.join(*plain)))
            # Any worker may have written the name, and other classes have finalizers that act on their attributes.
            case ["object", name] if name.endswith("Response") and (kind := loaded_class(name)):
                rebuilt: object = object.__new__(kind)
                vars(rebuilt).update({key: self.join(*part) for key, part in plain.items()})
                return rebuilt
            case ["fields", name] if (kind := loaded_class(name)) and (names := _field_names(kind)):
                values = {key: self.join(*plain[key]) for key in names}
                if not dataclasses.is_dataclass(kind):
                    return cast(Any, kind).model_construct(**values)
                rebuilt = object.__new__(kind)
                for key, value in values.items():
                    object.__setattr__(rebuilt, key, value)
                return rebuilt
        return super().join(plain, shape)

    def error(self, index: int) -> BaseException:
        if index not in self._errors:
            record = self._records[index]
            first, *others = kinds = self._error_classes.found(record)
            if not others and name_of(first) == record["classes"][0]:
                with _Optional("its exact class"):
                    if _is_faithful(self._build(first, index), record):
                        return self._errors[index]
            with _Optional("a stand-in"):
                return self._build(_stand_in(kinds, record), index)
            # A class may refuse subclasses.
            with _Optional("its text"):
                return self._build(first, index)
            for base in first.__mro__[1:-1]:
                with _Optional(f"the base {base.__name__}"):
                    return self._build(_stand_in([base], record), index)
        return self._errors[index]

    def _build(self, kind: Any, index: int) -> BaseException:
        record = self._records[index]
        error: BaseException
        if issubclass(kind, BaseExceptionGroup):
            members = [self.join(*part) for part in record["members"]]
            message = record["attributes"].get("message", [record["text"]])[0]
            error = BaseExceptionGroup.__new__(kind, message, members)
        elif pydantic_errors.is_its_class(kind):
            error = pydantic_errors.join(kind, record.get("pydantic"), self.join)
        else:
            # A `__new__` that is written in Python may need arguments.
            constructors = (vars(base).get("__new__") for base in kind.__mro__)
            error = next(new for new in constructors if isinstance(new, BuiltinFunctionType))(kind)
        self._errors[index] = error
        # `object.__setattr__` also works for a frozen dataclass.
        with _Optional("its args"):
            object.__setattr__(error, "args", tuple(self.join(*part) for part in record["args"]))
        for name, part in record["attributes"].items():
            with _Optional(f"the attribute {name}"):
                object.__setattr__(error, name, self.join(*part))
                continue
            if not _is_built_in(error, name):
                record.setdefault("lost", []).append(name)
        return error


def _field_names(kind: Any) -> list[str]:
    """Returns the fields of a dataclass or a Pydantic model, and none for another class."""
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    return list(getattr(kind, "model_fields", ()))


def _is_faithful(error: BaseException, record: dict[str, Any]) -> bool:
    """Whether the rebuilt error has the original's text, and no default that stands for a lost attribute."""
    if pydantic_errors.is_its_class(type(error)):
        return "pydantic" in record
    has_text = str(error).startswith(record["text"])
    return has_text and not any(hasattr(error, name) for name in record.get("lost", ()))


def _unreadable(name: str) -> property:
    def read(error: BaseException) -> None:
        raise AttributeError(f"a remembered {type(error).__name__} has lost its {name!r}: read that inside the step")

    return property(read)


def _stand_in(bases: list[type], record: dict[str, Any]) -> type:
    """Returns a subclass of `bases` and StepFailed, with the name and the text of the recorded error."""
    module, _, name = record["classes"][0].partition(":")
    names = {"__module__": __name__, "error_class": f"{module}.{name}", "__str__": lambda _self: record["text"]}
    # From Python 3.14 on, a built-in error inherits its `__init__`, so that of StepFailed would come first.
    names["__init__"] = inspect.getattr_static(bases[0], "__init__")
    lost = [
        *record.get("lost", ()),
        *(pydantic_errors.READERS if any(map(pydantic_errors.is_its_class, bases)) else ()),
    ]
    names |= {attribute: _unreadable(attribute) for attribute in lost}
    bases = [base for base in bases if base not in StepFailed.__mro__]
    return type(name.rpartition(".")[2], (*bases, StepFailed), names)


def _representatives(error: BaseException, seen: set[int]) -> list[BaseException]:
    """Returns the error and its nested members, without those of a class whose id is in `seen`, which it extends."""
    if isinstance(error, BaseExceptionGroup):
        members = [one for member in error.exceptions for one in _representatives(member, seen)]
        return [error, *members] if members else []
    is_new = id(type(error)) not in seen
    seen.add(id(type(error)))
    return [error] if is_new else []


def _is_built_in(error: BaseException, name: str) -> bool:
    """Whether a traceback may read the attribute, such as `__cause__`, or an AttributeError's `obj`."""
    return name.startswith("__") or any(
        name in vars(one) for one in type(error).__mro__ if one.__module__ == "builtins"
    )


def _attributes(error: BaseException) -> Iterator[tuple[str, object]]:
    """Yields the cause, the slots that are set, such as an OSError's `errno`, and the other attributes."""
    if error.__cause__ is not None:
        yield "__cause__", error.__cause__
    for kind in type(error).__mro__:
        for name, member in vars(kind).items():
            if isinstance(member, MemberDescriptorType) and kind is not BaseException and hasattr(error, name):
                value = getattr(error, name)
                # A built-in's unset slot reads as None, but setting it to None changes the error's text.
                if value is not None or kind.__module__ != "builtins":
                    yield name, value
    yield from vars(error).items()


def _text(value: object) -> str:
    with _Optional("its text"):
        return str(value)
    return type(value).__name__


class _Optional:
    """Skips a part of an error if the application's classes refuse to convert it. They may raise anything."""

    def __init__(self, part: str) -> None:
        self._part = part

    def __enter__(self) -> None:
        return

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if isinstance(error, Exception):
            logger.debug("a step's error is remembered without %s: %r", self._part, error)
        return isinstance(error, Exception)
