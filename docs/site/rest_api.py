"""Generates the REST reference from the OpenAPI document that every node serves."""

from collections.abc import Iterator
from typing import Any

from raftsched.api.http.openapi.document import document

Json = dict[str, Any]

# The page of the operations that have no tag, such as /healthz.
_UNTAGGED = {"name": "Node", "description": "Paths that each node serves about itself."}


def pages() -> dict[str, str]:
    """One page of operations for each service, and one page with the schemas of all bodies."""
    api = document()
    texts = {tag["name"]: [f"# {tag['name']}", tag.get("description", "")] for tag in [*api["tags"], _UNTAGGED]}
    for path, operations in api["paths"].items():
        for verb, operation in operations.items():
            texts[operation.get("tags", [_UNTAGGED["name"]])[0]] += _operation(verb, path, operation)
    texts["Schemas"] = ["# Schemas", "The JSON bodies of requests and responses."]
    for name, schema in api["components"]["schemas"].items():
        texts["Schemas"] += [f"## {name}", *_schema(schema)]
    return {f"reference/rest/{title.lower()}.md": "\n\n".join(blocks) for title, blocks in texts.items()}


def _operation(verb: str, path: str, operation: Json) -> Iterator[str]:
    yield f"## `{verb.upper()} {path}`"
    yield operation["description"]
    if parameters := operation.get("parameters"):
        rows = (
            _row(f"`{one['name']}`", one["in"], _type(one["schema"]), one.get("description", "")) for one in parameters
        )
        yield "| Parameter | In | Type | Meaning |\n|---|---|---|---|\n" + "\n".join(rows)
    bodies = {"Request body": operation.get("requestBody", {})}
    bodies |= {f"Response {status}": response for status, response in operation["responses"].items()}
    for title, body in bodies.items():
        for media_type, content in body.get("content", {}).items():
            schema = content.get("schema", {})
            yield f"**{title}** (`{media_type}`): {_type(schema)}"
            yield from _schema(schema) if "properties" in schema else ()


def _schema(schema: Json) -> Iterator[str]:
    yield schema.get("description", "")
    if "enum" in schema:
        yield f"Values: {_type(schema)}."
    if fields := schema.get("properties"):
        rows = (_row(f"`{name}`", _type(field), field.get("description", "")) for name, field in fields.items())
        yield "| Field | Type | Meaning |\n|---|---|---|\n" + "\n".join(rows)


def _type(schema: Json) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](schemas.md#{name.lower()})"
    if "anyOf" in schema:
        return " or ".join(map(_type, schema["anyOf"]))
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    kinds = schema.get("type", "any JSON value")
    details = {"array": f"array of {_type(schema['items'])}"} if "items" in schema else {}
    details |= {"string": schema["format"]} if "format" in schema else {}
    return " or ".join(details.get(kind, kind) for kind in ([kinds] if isinstance(kinds, str) else kinds))


def _row(*cells: str) -> str:
    return "| " + " | ".join(" ".join(cell.replace("|", r"\|").split()) for cell in cells) + " |"
