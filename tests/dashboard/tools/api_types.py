"""Turns the OpenAPI document into the TypeScript namespace `Api`, which the dashboard's JSDoc comments refer to."""

import json
from typing import Any

from raftsched.api.http.openapi.document import document
from raftsched.api.http.routes import ROUTES

Schema = dict[str, Any]


def declarations() -> str:
    api = document()
    types = [f"type {name} = {type_of(schema)};" for name, schema in api["components"]["schemas"].items()]
    calls = [
        f'"{verb.upper()} {path}": {{request: {request_of(operation)}, response: {response_of(operation)}}};'
        for path, operations in api["paths"].items()
        for verb, operation in operations.items()
    ]
    names = f"type CallName = {type_of({'enum': sorted({route.method.name for route in ROUTES})})};"
    return "\n".join(["declare namespace Api {", names, *types, "interface Calls {", *calls, "}}"])


def request_of(operation: Schema) -> str:
    """Returns the type of a request: one object with the path parameters, the query parameters and the body.
    Parameters may be null, because the ids in responses are nullable and are passed on unchecked.
    """
    parameters = "".join(
        f'"{one["name"]}"{"" if one["required"] else "?"}: {type_of(one["schema"])} | null;'
        for one in operation.get("parameters", ())
        if one["in"] != "header"
    )
    return f"{{{parameters}}} & {json_of(operation.get('requestBody', {}))}"


def response_of(operation: Schema) -> str:
    return json_of(next(response for status, response in operation["responses"].items() if status.startswith("2")))


def json_of(message: Schema) -> str:
    media = message.get("content", {}).get("application/json")
    return type_of(media["schema"]) if media else "object"


def type_of(schema: Schema) -> str:
    match schema:
        case {"$ref": reference}:
            return reference.rpartition("/")[2]
        case {"enum": values}:
            return " | ".join(map(json.dumps, values))
        case {"anyOf": choices}:
            return " | ".join(map(type_of, choices))
        case {"type": [*kinds]}:
            return " | ".join(type_of(schema | {"type": kind}) for kind in kinds)
        case {"type": "array", "items": item}:
            return f"({type_of(item)})[]"
        case {"type": "object", "properties": properties}:
            required = schema.get("required", ())
            keys = (f"{key}{'' if key in required else '?'}: {type_of(value)};" for key, value in properties.items())
            return f"{{{''.join(keys)}}}"
        case {"type": "object", "additionalProperties": value}:
            return f"Record<string, {type_of(value)}>"
        case {"type": kind}:
            return "number" if kind == "integer" else kind
    return "unknown"
