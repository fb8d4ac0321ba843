"""Assembles the OpenAPI document, with one operation for each route and for each path that is not an RPC."""

import json
import re
from collections.abc import Iterator
from functools import cache
from typing import Any

from raftsched.api.http import problems
from raftsched.api.http.jobs import RECENT_EXECUTIONS
from raftsched.api.http.mapping.shapes import keys_of, map_value
from raftsched.api.http.openapi.descriptions import comment, field_description
from raftsched.api.http.openapi.schemas import Schema, Schemas, described, record, reference
from raftsched.api.http.route import Route
from raftsched.api.http.routes import BACKUP, EVENTS, EXCLUDED, ROUTES
from raftsched.common.version import VERSION
from raftsched.model.errors import Code
from raftsched.model.id_or_name import BY

_TEXT = {"type": "string"}
_PROBLEMS = {status: {"$ref": "#/components/responses/Problem"} for status in ("4XX", "5XX")}
_INTRODUCTION = """The REST API of a raftsched cluster. Every node accepts every call; docs/http.md is the manual.

Descriptions name the codes of the gRPC API. These become HTTP statuses as follows: {codes}."""


@cache
def document_bytes() -> bytes:
    return json.dumps(document(), ensure_ascii=False, indent=1).encode() + b"\n"


def document() -> dict[str, Any]:
    requests, response_schemas = Schemas(for_responses=False), Schemas(for_responses=True)
    paths: dict[str, dict[str, Any]] = {}
    for route in ROUTES:
        paths.setdefault(route.path, {})[route.verb.lower()] = _operation(route, requests, response_schemas)
    _add_recent_executions(response_schemas.named["GetJobResponse"])
    services = {route.rpc.partition(".")[0]: route.method.containing_service for route in ROUTES}
    codes = ", ".join(f"{Code(code).name} {status}" for code, status in problems.STATUS_OF_CODE.items())
    problem = {"description": "The call failed.", "content": {problems.MEDIA_TYPE: {"schema": reference("Problem")}}}
    return {
        "openapi": "3.1.0",
        "info": {"title": "raftsched", "version": VERSION, "description": _INTRODUCTION.format(codes=codes)},
        "servers": [{"url": "/"}],
        # The empty alternative makes the token optional, because a node without tokens requires none.
        "security": [{"token": []}, {}],
        "tags": [described({"name": tag}, comment(one.full_name, one.file)) for tag, one in services.items()],
        "paths": paths | _non_rpc_paths(),
        "components": {
            "schemas": dict(sorted((requests.named | response_schemas.named).items())),
            "responses": {"Problem": problem},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "x-excluded-rpcs": EXCLUDED,
    }


def _operation(route: Route, requests: Schemas, response_schemas: Schemas) -> dict[str, Any]:
    method = route.method
    name = route.name or method.name
    operation = {
        "operationId": name,
        "tags": [route.rpc.partition(".")[0]],
        "summary": " ".join(re.findall("[A-Z][a-z]*", name)).capitalize(),
        "description": comment(method.full_name, method.containing_service.file),
        "x-rpc": route.rpc,
        "x-role": "write" if route.needs_write_role else "read",
        "parameters": [*_url_parameters(route, requests), *_headers(route)],
        "responses": {str(route.status): _success(route, response_schemas), **_PROBLEMS},
    }
    if route.has_body:
        operation["requestBody"] = {"content": _json(requests.of_message(method.input_type, route.keys_in_path))}
    return operation


def _url_parameters(route: Route, requests: Schemas) -> Iterator[Schema]:
    for name, (*_, field) in route.variables.items():
        if name == route.id_or_name:
            yield _parameter("path", name, "An id or a name.", _TEXT | {"examples": ["1"]})
        else:
            yield _parameter("path", name, field_description(field), requests.of_field(field))
    if route.id_or_name:
        yield _parameter("query", "by", "Says whether digits in the path are an id or a name.", _TEXT | {"enum": [*BY]})
    if route.id_or_name and "namespace" not in route.parameters:
        yield _parameter("query", "namespace", 'The namespace of the name in the path; "default" when empty.')
    for name, field in route.parameters.items():
        if map_value(field):
            pairs = {"type": "array", "items": _TEXT | {"pattern": "="}}
            yield _parameter("query", name, f"KEY=VALUE; repeat for each pair. {field_description(field)}", pairs)
        else:
            yield _parameter("query", name, field_description(field), requests.of_field(field))


def _headers(route: Route) -> Iterator[Schema]:
    if route.takes("request_id") or route.takes("requests"):
        yield _parameter("header", "Idempotency-Key", "Makes the call safe to repeat; sets request_id.")
    if route is EVENTS:
        yield _parameter("header", "Last-Event-ID", "The id of the last event received; overrides after_index.")
    if route.needs_write_role:
        yield _parameter("header", "Raftsched-Caller", "The caller's name for the audit, percent-encoded.")
        if "job_id" in route.variables:
            yield _parameter("header", "If-Match", "The job's ETag. The call fails with 412 if the job has changed.")
        elif route.takes("expected_etag"):
            yield _parameter("header", "If-Match", "Sets expected_etag. The call fails with 412 for another ETag.")


def _parameter(where: str, name: str, description: str, schema: Schema = _TEXT) -> Schema:
    return described({"name": name, "in": where, "required": where == "path", "schema": schema}, description)


def _success(route: Route, response_schemas: Schemas) -> dict[str, Any]:
    if route is BACKUP:
        return {"description": "A file for `raftsched restore`.", "content": {"application/octet-stream": {}}}
    schema = response_schemas.of_message(route.method.output_type)
    if route is EVENTS:
        return {
            "description": "Server-sent events. The data of each is a WatchEventsResponse, and the id is its index. "
            "An event of the type `problem` contains a Problem, and ends the stream.",
            "content": {"text/event-stream": {"schema": _TEXT, "x-data-schema": schema}},
        }
    keys = keys_of(route.method.output_type)
    headers = (
        ("Location", "The path of the new resource.", route.creates),
        ("ETag", "Changes with the settings; for If-Match.", "etag" in keys),
        ("Link", 'The next page, with rel="next".', "next_cursor" in keys and not route.has_body),
    )
    return {
        "description": "The call succeeded.",
        "headers": {name: {"description": text, "schema": _TEXT} for name, text, is_sent in headers if is_sent},
        "content": _json(schema),
    }


def _add_recent_executions(job: Schema) -> None:
    executions = {"type": "array", "items": reference("Execution")}
    job["properties"]["recent_executions"] = described(executions, f"Up to {RECENT_EXECUTIONS}, newest first.")
    job["required"].append("recent_executions")


def _non_rpc_paths() -> dict[str, dict[str, Any]]:
    def get(name: str, description: str, schema: Schema, **more: Any) -> dict[str, Any]:
        responses = {"200": {"description": "The call succeeded.", "content": _json(schema)}, **_PROBLEMS}
        return {"get": {"operationId": name, "description": description, "responses": responses, **more}}

    access = record(role={"type": "string", "enum": ["read", "write"]}, tokens={"type": "boolean"})
    probe = record(status=_TEXT)
    return {
        "/api/access": get("GetAccess", "Returns the caller's role, and whether this node asks for tokens.", access),
        "/api/openapi.json": get("GetOpenApi", "Returns this document.", {"type": "object"}, security=[]),
        "/healthz": get("CheckAlive", "Succeeds while the node runs, with or without a quorum.", probe, security=[]),
        "/readyz": get("CheckReady", "Succeeds while the node serves, and returns 503 otherwise.", probe, security=[]),
    }


def _json(schema: Schema) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}
