"""Generates the JSON Schema of each message.

Requests and responses get separate schemas, because every key is optional in a request and present in a response.
"""

from collections.abc import Collection
from typing import Any

from raftsched.api.http.mapping.scalars import BASE64, Field, scalar_of
from raftsched.api.http.mapping.shapes import JOB_TYPES, is_bytes, keys_of, map_value
from raftsched.api.http.openapi.descriptions import comment, enum_description, field_description
from raftsched.api.jobs.update import OUTPUT_ONLY
from raftsched.common.descriptors import is_list

Schema = dict[str, Any]

_TEXT = {"type": "string"}


def reference(name: str) -> Schema:
    return {"$ref": f"#/components/schemas/{name}"}


def described(schema: Schema, description: str) -> Schema:
    return schema | {"description": description} if description else schema


def record(**properties: Schema) -> Schema:
    return {"type": "object", "properties": properties, "required": [*properties]}


_PROBLEM = record(
    type=described(_TEXT, "A URI for the reason."),
    title=described(_TEXT, "The name of the HTTP status."),
    status={"type": "integer"},
    detail=described(_TEXT, "A human-readable message. Its wording may change."),
    reason=described(_TEXT, "A stable name for programs, such as JOB_NOT_FOUND."),
    errors={
        "type": "array",
        "description": "The invalid part of the request: a JSON pointer into the body, a parameter or a header.",
        "items": record(detail=_TEXT, pointer=_TEXT, parameter=_TEXT, header=_TEXT) | {"required": ["detail"]},
    },
    metadata={"type": "object", "additionalProperties": _TEXT, "description": "Facts that depend on the reason."},
)


class Schemas:
    """Builds the schemas of either requests or responses. `named` collects the targets of the returned `$ref`s."""

    def __init__(self, *, for_responses: bool) -> None:
        self._for_responses = for_responses
        self.named: dict[str, Schema] = {"Problem": described(_PROBLEM, "An error, as RFC 9457 describes it.")}

    def of_message(self, message_type: Any, without: Collection[str] = ()) -> Schema:
        name = message_type.name
        if name == "CreateError":
            return reference("Problem")
        if not self._for_responses and not name.endswith("Request"):
            name += "Input"
        if name not in self.named:
            self.named[name] = self._object(message_type, without)
        return reference(name)

    def of_field(self, field: Field) -> Schema:
        if value := map_value(field):
            return {"type": "object", "additionalProperties": self.of_field(value)}
        scalar = scalar_of(field)
        schema = dict(scalar.schema) if scalar else self.of_message(field.message_type)
        if enum := field.enum_type:
            self.named[enum.name] = described(schema, enum_description(enum))
            schema = reference(enum.name)
        return {"type": "array", "items": schema} if is_list(field) else schema

    def _object(self, message_type: Any, without: Collection[str]) -> Schema:
        paths = {key: path for key, path in keys_of(message_type).items() if key not in without}
        if "cron_expr" in paths and not self._for_responses:
            paths = {key: path for key, path in paths.items() if not _is_output_only(path)}
        properties = {key: self._property(key, path) for key, path in paths.items()}
        if "cron_expr" in paths:
            kinds = {"type": "string", "enum": sorted({*JOB_TYPES.values()})}
            properties["type"] = described(kinds, "A job with a cron or interval schedule is recurring.")
        schema: Schema = {"type": "object", "properties": properties}
        if self._for_responses:
            schema["required"] = [key for key in properties if key not in paths or not is_bytes(paths[key][-1])]
        else:
            schema["additionalProperties"] = False
        return described(schema, comment(message_type.full_name, message_type.file))

    def _property(self, key: str, path: tuple[Field, ...]) -> Schema:
        field = path[-1]
        if is_bytes(field):
            return {
                field.name: {"description": f"Any JSON value. {field_description(field)}".strip()},
                f"{field.name}_base64": described({**BASE64.schema}, f"The {field.name} in base64, if it is not JSON."),
                f"{field.name}_text": described(_TEXT, f"The {field.name} as text, if it is UTF-8 but not JSON."),
            }[key]
        schema = self.of_field(field)
        if self._is_nullable(path):
            is_plain = "type" in schema
            schema = schema | {"type": [schema["type"], "null"]} if is_plain else {"anyOf": [schema, {"type": "null"}]}
        return described(schema, field_description(field))

    def _is_nullable(self, path: tuple[Field, ...]) -> bool:
        field = path[-1]
        if not self._for_responses or field.has_presence or any(outer.containing_oneof for outer in path):
            return True
        return not is_list(field) and (scalar := scalar_of(field)) is not None and scalar.nullable


def _is_output_only(path: tuple[Field, ...]) -> bool:
    return any(field.containing_type.name == "Job" and field.name in OUTPUT_ONLY for field in path)
