"""Converts a task's arguments and result to and from JSON, by the function's annotations.

A payload is one JSON object that maps parameter names to arguments. `*args` is a list in that object, and `**kwargs` a
nested object. Whatever is encoded is also decoded at once, and refused unless the copy is equal; see `json_type.py`.
"""

import inspect
import typing
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, NoReturn

from pydantic import (
    ConfigDict,
    GetCoreSchemaHandler,
    GetPydanticSchema,
    PydanticUserError,
    TypeAdapter,
    ValidationError,
)
from pydantic_core import PydanticSerializationError, SchemaError, core_schema, from_json, to_json

from raftsched.client.errors import FieldViolation, InvalidField
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.messages.payloads import MAX_PAYLOAD_BYTES
from raftsched.client.messages.results import (
    MAX_RESULT_BYTES,
    BytesResult,
    JsonBytesResult,
    JsonResult,
    TextResult,
    decoder_of,
    encode_result,
    reject_unevaluated,
)
from raftsched.client.messages.task_payloads import CONVERSION, RepeatRules, TaskPayload
from raftsched.client.tasks.advice import UNKNOWN_CLASS
from raftsched.client.tasks.differences import ValueChanged, differences
from raftsched.client.tasks.fork_guard import delays_forks
from raftsched.client.tasks.json_type import JsonType
from raftsched.client.tasks.layout import Layout
from raftsched.client.tasks.unknown_fields import UnknownField, UnknownPart
from raftsched.common.annotations import signature_of

_MAX_SHOWN = 5
# By default Pydantic refuses bytes that are not UTF-8, and writes null for an infinite number.
_LOSSLESS: Any = {"ser_json_bytes": "base64", "val_json_bytes": "base64", "ser_json_inf_nan": "strings"}
# Context is recognized by its name. Importing it would make a cycle, because `Context.step` uses this module.
_CONTEXT = "raftsched.client.context.Context"
_UNKNOWN = "there is no such parameter or field"
# The types of Pydantic's errors for a field and for a choice that newer code may have added.
_FIELD_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")
_CHOICE_ERRORS = ("enum", "literal_error", "union_tag_invalid")
# By the type of Pydantic's error, the class that it wants.
_SCALARS = {"string_type": "str", "int_type": "int", "float_type": "float", "bool_type": "bool"}


class WrongArguments(PlainFailure):
    """A job's payload does not match the parameters of its task."""


class WrongResult(PlainFailure):
    """A task has returned a value that its annotation does not allow."""


class Codec:
    """The JSON codec of one task. Raises InvalidField for an annotation that cannot be resolved or serialized."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self._name = name
        self._signature = signature_of(function)
        hints = _hints(function, name)
        fields = {
            parameter.name: (_type_of(parameter, hints.get(parameter.name, Any)), _is_required(parameter))
            for parameter in self._signature.parameters.values()
        }
        # None if some parameter cannot be given both by position and by name.
        is_plain = all(one.kind is one.POSITIONAL_OR_KEYWORD for one in self._signature.parameters.values())
        self._plain_names = fields.keys() if is_plain else None
        # Whether a parameter's type contains a class with fields. Pydantic silently drops the unknown keys of such a
        # class.
        self._has_fields = False
        for field, (annotation, is_required) in fields.items():
            if isinstance(annotation, type) and f"{annotation.__module__}.{annotation.__name__}" == _CONTEXT:
                raise InvalidField(f"{name} cannot be sent a Context; call current_context() in it", field=field)
            layout = Layout(self._adapter(annotation, field).core_schema)
            if is_required and layout.has_default:
                raise InvalidField(f"write the default in the signature of {name}, and not in a Field", field=field)
            self._has_fields |= layout.has_fields
        self._result = JsonType(self._adapter(hints.get("return", Any), "result"), f"the result of {name}")
        arguments = self._adapter(Annotated[Any, GetPydanticSchema(partial(_object_of, fields))], "arguments")
        self._arguments = JsonType(arguments, f"an argument of {name}")
        self._is_result_typed = hints.get("return", Any) not in (Any, object)
        self._may_return_none = _accepts_none(self._result)

    @delays_forks
    def encode_arguments(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> TaskPayload:
        """Returns the payload.

        Raises InvalidField for arguments that fail strict validation, or would not decode to equal values.
        """
        try:
            encoded, set_paths = self._arguments.encode_arguments(self._bind(args, kwargs))
        except ValidationError as error:
            violations = _violations(error)
            raise InvalidField(
                _describe(violations) + _conversion(error), field=violations[0].field, violations=violations
            ) from None
        except (PydanticSerializationError, UnicodeError) as error:
            advice = f"; {UNKNOWN_CLASS}" if "unknown type" in str(error) else ""
            raise InvalidField(f"cannot be written as JSON: {error}{advice}", field="arguments") from None
        except ValueChanged as change:
            field, metadata = change.path[0] if change.path else "arguments", dict(CONVERSION)
            raise InvalidField(str(change), field=field, metadata=metadata if change.is_conversion else None) from None
        if len(encoded) > MAX_PAYLOAD_BYTES:
            raise InvalidField(
                f"have {len(encoded):,} bytes as JSON, and a job holds {MAX_PAYLOAD_BYTES:,}: send an id instead",
                field="arguments",
            )
        payload = TaskPayload(encoded)
        if set_paths:
            payload.rules = RepeatRules(set_paths=set_paths)
        return payload

    @delays_forks
    def decode_arguments(self, payload: bytes) -> dict[str, Any]:
        """Returns the arguments by parameter name.

        Raises UnknownField for an unknown field or choice, so that an older worker neither fails a job nor runs it
        without a part of its arguments. For any other mismatch it raises WrongArguments, which is not retried.
        """
        try:
            arguments: dict[str, Any] = self._arguments.read(payload or b"{}")
        except ValidationError as error:
            # A renamed field is both missing and unknown.
            violations, unknown = _violations(error), self._arguments.undeclared_fields(payload)
            may_be_newer = _has_unknown_part(error)
        else:
            unknown = self._arguments.unknown_fields(payload, arguments) if self._has_fields and payload else []
            if not unknown:
                return arguments
            violations, may_be_newer = [], True
        found = [FieldViolation(".".join(map(str, path)), _UNKNOWN) for path in unknown]
        violations = [*found, *(one for one in violations if one not in found)]
        message = f"the payload does not fit {self._name}{self._signature}: {_describe(violations)}"
        if may_be_newer or unknown:
            raise UnknownField(message)
        raise WrongArguments(message, permanent=True)

    @delays_forks
    def check_fields(self, payload: bytes) -> None:
        """Raises the error of `decode_arguments` for an unknown field or choice. Other payloads are not decoded."""
        if self._arguments.undeclared_fields(payload) or self._arguments.has_undeclared_choice(payload):
            self.decode_arguments(payload)

    def have_equal_arguments(self, payload: bytes, other: bytes) -> bool:
        """Whether the two payloads call the function with equal values, counting the defaults of omitted arguments."""
        calls = self._signature.bind_partial(), self._signature.bind_partial()
        for call, encoded in zip(calls, (payload, other), strict=True):
            try:
                call.arguments.update(self.decode_arguments(encoded))
            except (WrongArguments, UnknownField):
                return False
            call.apply_defaults()
        return not any(differences(calls[0].arguments, calls[1].arguments))

    @delays_forks
    def encode_result(self, result: object, max_bytes: int = MAX_RESULT_BYTES) -> bytes | None:
        """Returns the result as JSON, or None for no result. Raises a permanent PlainFailure, such as WrongResult."""
        if result is None and self._may_return_none:
            return None
        return self._as_result(self._result.encode_unchanged(result) or self._encode_coerced(result), max_bytes)

    @delays_forks
    def encode_exact_result(self, result: object, max_bytes: int) -> bytes | None:
        """Works like `encode_result`, but returns None for a result that would arrive with any change."""
        encoded = self._result.encode_unchanged(result, keeps_type=True)
        return self._as_result(encoded, max_bytes) if encoded else None

    @delays_forks
    def allows_result(self, result: object) -> bool:
        return self._result.allows(result)

    @delays_forks
    def plain_json(self, result: object) -> Any:
        """Returns the value as JSON's own types, in which all keys are strings; None if it has no such form."""
        try:
            return from_json(to_json(result, bytes_mode="base64", inf_nan_mode="strings", round_trip=True))
        except PydanticSerializationError:
            return None

    def _as_result(self, encoded: bytes, max_bytes: int) -> bytes:
        is_bytes = self._result.is_base64(encoded)
        return encode_result(
            JsonBytesResult(encoded) if is_bytes else JsonResult(encoded), f"{self._name} returned", max_bytes=max_bytes
        )

    @delays_forks
    def decode_result(self, result: bytes) -> Any:
        """Decodes a result. A plain handler in any language may have written it, as raw text or bytes.

        Raises InvalidField if it does not match the return annotation, for example because another version of the task
        produced it.
        """
        is_raw = isinstance(result, TextResult | BytesResult)
        if is_raw and not self._takes_as_json(result):
            with suppress(ValidationError):
                return self._result.validate(decoder_of(object)(result), strict=True)
        try:
            return self._result.read(result or b"null")
        except ValidationError as error:
            if is_raw or error.errors()[0]["type"] == "json_invalid":
                # Pydantic would read a string that is given for bytes as base64.
                value = bytes(result) if self._result.has_bytes else _text_or_bytes(result)
                try:
                    return self._result.validate(value)
                except ValidationError as as_raw:
                    if _has_unknown_part(as_raw):
                        raise self._misfit(as_raw) from None
            raise self._misfit(error) from None

    def decode_signal(self, value: bytes) -> Any:
        """Decodes a signal's value like a result. Raises InvalidField."""
        try:
            return self.decode_result(value)
        except InvalidField as error:
            if not isinstance(cause := error.__context__, ValidationError):
                raise
            problem = f"{self._name} got a value that does not fit its kind: {_describe(_violations(cause, 'value'))}"
            raise InvalidField(problem, field="kind") from None

    def _misfit(self, error: ValidationError) -> InvalidField:
        text = f"{_describe(_violations(error, 'result'))}; {self._name} has another result type here"
        return (UnknownPart if _has_unknown_part(error) else InvalidField)(text, field="result")

    def _bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the arguments by name. The usual call, which gives each one, needs no slow `Signature.bind`."""
        if (names := self._plain_names) is not None and len(args) + len(kwargs) == len(names):
            given = dict(zip(names, args, strict=False), **kwargs)
            if given.keys() == names:
                return given
        try:
            return self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise InvalidField(f"{self._name}{self._signature}: {error}", field="arguments") from None

    def _takes_as_json(self, result: bytes) -> bool:
        """Whether a raw result is JSON that its handler has serialized itself, and that fits the annotation.

        Text counts only if it is an object or an array, since the text "12" would otherwise become a number.
        """
        if isinstance(result, TextResult) and not result.lstrip().startswith((b"{", b"[")):
            return False
        try:
            return not isinstance(self._result.read(result), bytes)
        except ValidationError:
            return False

    def _encode_coerced(self, result: object) -> bytes:
        """Coerces a result to the annotated type, such as a dict to a dataclass, and returns its JSON.

        Unlike arguments, a result is not validated strictly, because rejecting it would fail a task whose work is
        already done.
        """
        reject_unevaluated(result, f"{self._name} returned")
        try:
            return self._result.encode_coerced(result)
        except (ValidationError, PydanticSerializationError, UnicodeError, ValueChanged) as error:
            why = _describe(_violations(error, "result")) if isinstance(error, ValidationError) else error
            problem = "does not fit its annotation" if self._is_result_typed else "cannot be stored as JSON"
            message = f"{self._name} returned a value of type {type(result).__name__} that {problem}: {why}"
            raise WrongResult(message, permanent=True) from None

    def _adapter(self, annotation: Any, field: str) -> TypeAdapter[Any]:
        if annotation in (NoReturn, typing.Never):
            annotation = None
        try:
            # The annotation is wrapped because TypeAdapter accepts no config for a bare model or dataclass.
            wrapped: Any = Annotated[Any, GetPydanticSchema(lambda _, handler: handler.generate_schema(annotation))]
            adapter = TypeAdapter(wrapped, config=ConfigDict(**_LOSSLESS))  # type: ignore[typeddict-item]
            adapter.rebuild(raise_errors=True)
        except (PydanticUserError, SchemaError, NameError, TypeError) as error:
            why = str(error).replace(":\n ", ":").partition("\n")[0].partition(". Set `arbitrary")[0]
            raise InvalidField(
                f"{self._name} needs a type that can travel as JSON, such as a dataclass or an id: {why}", field=field
            ) from None
        return adapter


def _text_or_bytes(result: bytes) -> str | bytes:
    try:
        return result.decode()
    except UnicodeDecodeError:
        return bytes(result)


def _hints(function: Callable[..., Any], name: str) -> dict[str, Any]:
    try:
        return typing.get_type_hints(function, include_extras=True)
    except (NameError, AttributeError, SyntaxError, TypeError) as error:
        raise InvalidField(
            f"the annotations of {name} are needed at run time, so import or define them in its module: {error}",
            field="function",
        ) from None


def _type_of(parameter: inspect.Parameter, annotation: Any) -> Any:
    if parameter.kind is parameter.VAR_POSITIONAL:
        return tuple[annotation, ...]
    return dict[str, annotation] if parameter.kind is parameter.VAR_KEYWORD else annotation


def _is_required(parameter: inspect.Parameter) -> bool:
    is_open = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    return parameter.default is parameter.empty and not is_open


def _object_of(
    fields: Mapping[str, tuple[Any, bool]], _source: object, handler: GetCoreSchemaHandler
) -> core_schema.CoreSchema:
    """Builds the payload's schema, which rejects unknown arguments.

    Whether an argument may itself have unknown fields depends on that argument's type.
    """
    members = {
        name: core_schema.typed_dict_field(handler.generate_schema(annotation), required=is_required)
        for name, (annotation, is_required) in fields.items()
    }
    return core_schema.typed_dict_schema(members, extra_behavior="forbid", config=_LOSSLESS)


def _accepts_none(result: JsonType) -> bool:
    try:
        result.validate(None)
    except Exception:  # noqa: BLE001 - the type's own validators may raise anything
        return False
    return True


def _has_unknown_part(error: ValidationError) -> bool:
    return any(found["type"] in (*_FIELD_ERRORS, *_CHOICE_ERRORS) for found in error.errors(include_url=False))


def _violations(error: ValidationError, root: str = "") -> list[FieldViolation]:
    return [
        FieldViolation(
            ".".join(map(str, (root, *found["loc"]) if root else found["loc"])) or "arguments",
            _UNKNOWN if found["type"] in _FIELD_ERRORS else found["msg"],
        )
        for found in error.errors(include_url=False, include_input=False)
    ]


def _conversion(error: ValidationError) -> str:
    """Returns the advice for a value that is no scalar but may stand for one, such as a lazy string."""
    first, *others = error.errors(include_url=False)
    if others or (wanted := _SCALARS.get(first["type"])) is None or first["input"] is None:
        return ""
    return f", not a {type(first['input']).__name__}; send {wanted}(value), or change the annotation"


def _describe(violations: list[FieldViolation]) -> str:
    shown = [f"{one.field}: {one.description}" for one in violations[:_MAX_SHOWN]]
    return "; ".join(shown) + (f"; {len(violations) - _MAX_SHOWN} more" if len(violations) > _MAX_SHOWN else "")
