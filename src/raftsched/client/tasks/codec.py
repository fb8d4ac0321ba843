"""Converts a task's arguments and result to and from JSON, by the function's annotations. Only this file uses Pydantic.

A payload is one JSON object that maps parameter names to arguments. `*args` is a list in that object, and `**kwargs` a
nested object.
"""

import dataclasses
import inspect
import typing
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Annotated, Any, NoReturn

from pydantic import (
    BaseModel,
    ConfigDict,
    GetCoreSchemaHandler,
    GetPydanticSchema,
    PydanticUserError,
    TypeAdapter,
    ValidationError,
)
from pydantic_core import PydanticSerializationError, core_schema

from raftsched.client.context import Context
from raftsched.client.errors import FieldViolation, InvalidField
from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.messages.results import MAX_RESULT_BYTES, encode_result, reject_unevaluated

# The cluster's limit; see job.proto.
MAX_PAYLOAD_BYTES = 256 * 1024
_MAX_SHOWN = 5
# By default Pydantic refuses bytes that are not UTF-8, and writes null for an infinite number.
_LOSSLESS: Any = {"ser_json_bytes": "base64", "val_json_bytes": "base64", "ser_json_inf_nan": "strings"}
# Pydantic writes this in place of a SecretStr.
_MASK = b'"**********"'


class WrongArguments(PlainFailure):
    """A job's payload does not match the parameters of its task."""


class WrongResult(PlainFailure):
    """A task has returned a value that its annotation does not allow."""


class Codec:
    """The JSON codec of one task. Raises InvalidField for an annotation that cannot be resolved or serialized."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self._name = name
        self._signature = inspect.signature(function)
        hints = _hints(function, name)
        fields = {
            parameter.name: (_type_of(parameter, hints.get(parameter.name, Any)), _is_required(parameter))
            for parameter in self._signature.parameters.values()
        }
        # The parameters whose types contain a union. JSON does not record which member was sent, so `encode_arguments`
        # checks that the type survives. Types that contain Any are exempt, because a change of type is expected there.
        self._with_unions: set[str] = set()
        for field, (annotation, _) in fields.items():
            if annotation is Context:
                raise InvalidField(f"{name} cannot be sent a Context; call current_context() in it", field=field)
            kinds = set(_kinds_in(self._adapter(annotation, field).core_schema))
            if "union" in kinds and "any" not in kinds:
                self._with_unions.add(field)
        self._result = self._adapter(hints.get("return", Any), "result")
        self._arguments = self._adapter(Annotated[Any, GetPydanticSchema(partial(_object_of, fields))], "arguments")
        # Arguments are decoded and a result is encoded for every execution, so these functions call Pydantic's compiled
        # validators and serializer directly, without the Python layer of TypeAdapter.
        self._read = self._arguments.validator.validate_json
        self._write = self._result.serializer.to_json
        self._read_result = self._result.validator.validate_json
        self._may_return_none = _accepts_none(self._result)

    def encode_arguments(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bytes:
        """Returns the payload. Raises InvalidField for arguments that fail strict validation or cannot be decoded."""
        try:
            given = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise InvalidField(f"{self._name}{self._signature}: {error}", field="arguments") from None
        try:
            checked = self._arguments.validate_python(given, strict=True)
            payload = self._arguments.dump_json(checked, by_alias=True, round_trip=True, warnings=False)
            # Pydantic does not validate the fields of an argument that is already a model instance. So the payload is
            # decoded here as the worker will decode it, which validates those fields too.
            arrived = self._read(payload)
        except ValidationError as error:
            violations = _violations(error)
            raise InvalidField(_describe(violations), field=violations[0].field, violations=violations) from None
        except (PydanticSerializationError, UnicodeError) as error:
            raise InvalidField(f"cannot be written as JSON: {error}", field="arguments") from None
        if _MASK in payload and arrived != checked:
            raise InvalidField("a secret would arrive as asterisks; let the task look it up", field="arguments")
        for field in self._with_unions & checked.keys() & arrived.keys():
            if (change := next(_type_changes(checked[field], arrived[field]), None)) is not None:
                advice = "JSON cannot distinguish them in a union; use one type, or give each a Literal field"
                raise InvalidField(f"{change}: {advice}", field=field)
        if len(payload) > MAX_PAYLOAD_BYTES:
            raise InvalidField(
                f"have {len(payload):,} bytes as JSON, and a job holds {MAX_PAYLOAD_BYTES:,}: send an id instead",
                field="arguments",
            )
        return payload

    def decode_arguments(self, payload: bytes) -> dict[str, Any]:
        """Returns the arguments by parameter name. Raises WrongArguments, which is not retried."""
        try:
            arguments: dict[str, Any] = self._read(payload or b"{}")
        except ValidationError as error:
            raise WrongArguments(
                f"the payload does not fit {self._name}{self._signature}: {_describe(_violations(error))}",
                permanent=True,
            ) from None
        return arguments

    def encode_result(self, result: object) -> bytes | None:
        """Returns the result as JSON, or None for no result. Raises a permanent PlainFailure, such as WrongResult."""
        if result is None and self._may_return_none:
            return None
        try:
            encoded = self._encode_if_round_trips(result) or self._write(
                result, by_alias=True, round_trip=True, warnings="error"
            )
        except (PydanticSerializationError, UnicodeError):
            encoded = b""
        if not encoded or result is None:
            encoded = self._encode_coerced(result)
        return encoded if len(encoded) <= MAX_RESULT_BYTES else encode_result(encoded, f"{self._name} returned")

    def decode_result(self, result: bytes) -> Any:
        """Decodes a result.

        Raises InvalidField if it does not match the return annotation, for example because another version of the task
        produced it.
        """
        try:
            return self._result.validate_json(result or b"null")
        except ValidationError as error:
            description = _describe(_violations(error, "result"))
            raise InvalidField(f"{description}; {self._name} has another result type here", field="result") from None

    def _encode_if_round_trips(self, result: object) -> bytes:
        """The fast path: returns the result's JSON if that decodes to an equal value, and otherwise empty bytes.

        Serializing with warnings="error" would check the result too. But that releases the GIL, which costs a handler
        thread more than everything else here.
        """
        encoded = self._write(result, by_alias=True, round_trip=True, warnings=False)
        try:
            return encoded if self._read_result(encoded, strict=True) == result else b""
        except Exception:  # noqa: BLE001 - the type's own validators and comparison may raise anything
            return b""

    def _encode_coerced(self, result: object) -> bytes:
        """Coerces a result to the annotated type, such as a dict to a dataclass, and returns its JSON.

        Unlike arguments, a result is not validated strictly, because rejecting it would fail a task whose work is
        already done.
        """
        reject_unevaluated(result, f"{self._name} returned")
        try:
            converted = self._result.validate_python(result)
            return self._result.dump_json(converted, by_alias=True, round_trip=True, warnings="error")
        except (ValidationError, PydanticSerializationError, UnicodeError) as error:
            why = _describe(_violations(error, "result")) if isinstance(error, ValidationError) else error
            message = f"{self._name} returned a {type(result).__name__} that does not fit its annotation: {why}"
            raise WrongResult(message, permanent=True) from None

    def _adapter(self, annotation: Any, field: str) -> TypeAdapter[Any]:
        if annotation in (NoReturn, typing.Never):
            annotation = None
        try:
            # The annotation is wrapped because TypeAdapter accepts no config for a bare model or dataclass.
            wrapped: Any = Annotated[Any, GetPydanticSchema(lambda _, handler: handler.generate_schema(annotation))]
            adapter = TypeAdapter(wrapped, config=ConfigDict(**_LOSSLESS))  # type: ignore[typeddict-item]
            adapter.rebuild(raise_errors=True)
        except (PydanticUserError, NameError) as error:
            why = str(error).partition("\n")[0].partition(". Set `arbitrary")[0]
            raise InvalidField(
                f"{self._name} needs a type that can travel as JSON, such as a dataclass or an id: {why}", field=field
            ) from None
        return adapter


def _hints(function: Callable[..., Any], name: str) -> dict[str, Any]:
    try:
        return typing.get_type_hints(function, include_extras=True)
    except NameError as error:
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


def _kinds_in(schema: object) -> Iterator[str]:
    """Yields the "type" of every node in a Pydantic core schema, such as "union" and "date"."""
    if isinstance(schema, dict):
        if isinstance(kind := schema.get("type"), str):
            yield kind
        schema = [part for key, part in schema.items() if key not in ("metadata", "serialization")]
    if isinstance(schema, list | tuple):
        for part in schema:
            yield from _kinds_in(part)


def _type_changes(sent: Any, arrived: Any) -> Iterator[str]:
    """Yields a description of each part of a value that was decoded as an unrelated type."""
    pairs: Any = ()
    if isinstance(sent, Mapping) and isinstance(arrived, Mapping):
        pairs = zip(sent.items(), arrived.items(), strict=False)
    elif isinstance(sent, list | tuple) and isinstance(arrived, list | tuple):
        pairs = zip(sent, arrived, strict=False)
    elif not isinstance(sent, type(arrived)):
        # A change of type is accepted if the two values are equal: a model may store an enum's value instead of the
        # member, and an int may arrive as a float.
        if sent != arrived:
            yield f"a {type(sent).__name__} would arrive as a {type(arrived).__name__}"
    elif isinstance(arrived, BaseModel):
        kept = (name for name, field in type(arrived).model_fields.items() if not field.exclude)
        pairs = ((getattr(sent, name), getattr(arrived, name)) for name in kept)
    elif dataclasses.is_dataclass(arrived):
        names = (field.name for field in dataclasses.fields(arrived) if field.init)
        pairs = ((getattr(sent, name), getattr(arrived, name)) for name in names)
    for pair in pairs:
        yield from _type_changes(*pair)


def _accepts_none(adapter: TypeAdapter[Any]) -> bool:
    try:
        adapter.validate_python(None)
    except Exception:  # noqa: BLE001 - the type's own validators may raise anything
        return False
    return True


def _violations(error: ValidationError, root: str = "") -> list[FieldViolation]:
    return [
        FieldViolation(
            ".".join(map(str, (root, *found["loc"]) if root else found["loc"])) or "arguments",
            "there is no such parameter or field" if found["type"] == "extra_forbidden" else found["msg"],
        )
        for found in error.errors(include_url=False, include_input=False)
    ]


def _describe(violations: list[FieldViolation]) -> str:
    shown = [f"{one.field}: {one.description}" for one in violations[:_MAX_SHOWN]]
    return "; ".join(shown) + (f"; {len(violations) - _MAX_SHOWN} more" if len(violations) > _MAX_SHOWN else "")
