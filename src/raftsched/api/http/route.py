"""Defines Route, which maps an HTTP verb and path to an RPC. `routes.py` lists all routes."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from importlib import import_module
from typing import Any

from raftsched.api.access.required_roles import Rule, rule_of
from raftsched.api.http.mapping.query import parameters_of
from raftsched.api.http.mapping.scalars import Field
from raftsched.api.http.mapping.shapes import fields_along, keys_of
from raftsched.v1.access_pb2 import ROLE_VIEWER

_VARIABLE = re.compile(r"\{(\w+)(?:=([\w.]+))?\}")
# The request fields that an HTTP header can set.
HEADER_OF_FIELD = {
    "request_id": "Idempotency-Key",
    "etag": "If-Match",
    "expected_etag": "If-Match",
    "after_index": "Last-Event-ID",
}


@dataclass(frozen=True)
class Route:
    """One REST endpoint.

    In `template`, "{job_id=id}" is a path variable that sets the request's field `id`, and "{name}" sets `name`.
    """

    verb: str
    template: str
    # The RPC: "Job.PauseJob" means the method PauseJob of JobService in job.proto.
    rpc: str
    # Set for a call that returns 201: the template of the Location header, with keys of the response in braces. It is
    # "" if the new resource has no path.
    creates: str | None = None
    # The OpenAPI operationId, if several routes share one RPC.
    name: str = ""

    @property
    def rule(self) -> Rule:
        return rule_of(f"/{self.method.containing_service.full_name}/{self.method.name}")

    @property
    def needs_write_role(self) -> bool:
        """Whether the call needs more than the viewer role, and so is closed to the HTTP port's read-only token."""
        return ROLE_VIEWER not in self.rule.roles

    @property
    def has_body(self) -> bool:
        return self.verb not in ("GET", "DELETE")

    @property
    def status(self) -> int:
        return 200 if self.creates is None else 201

    @cached_property
    def method(self) -> Any:
        """The descriptor of the RPC."""
        service, name = self.rpc.split(".")
        file = import_module(f"raftsched.v1.{service.lower()}_pb2").DESCRIPTOR
        return file.services_by_name[f"{service}Service"].methods_by_name[name]

    @cached_property
    def path(self) -> str:
        """The template as it is documented, without field names: "{job_id=id}" becomes "{job_id}"."""
        return _VARIABLE.sub(r"{\1}", self.template)

    @cached_property
    def pattern(self) -> re.Pattern[str]:
        """A pattern for the path while it is still percent-encoded, so that a name may contain a slash, as "%2F".

        A variable may also contain a plain colon, because some proxies decode "%3A" before they forward the path.
        """
        return re.compile(_VARIABLE.sub(r"(?P<\1>[^/]+)", self.template) + "/?")

    def matches_without_colons(self, raw_path: str) -> bool:
        """Whether the path matches this route with no colon inside a variable.

        A colon usually begins a custom verb, as in ":pause".
        """
        match = self.pattern.fullmatch(raw_path)
        return match is not None and ":" not in "".join(match.groups())

    @cached_property
    def variables(self) -> Mapping[str, tuple[Field, ...]]:
        """The path of fields that each variable sets."""
        found = _VARIABLE.findall(self.template)
        return {name: fields_along(self.method.input_type, target or name) for name, target in found}

    @cached_property
    def parameters(self) -> Mapping[str, Field]:
        """The fields that the query may set."""
        if self.has_body:
            return {}
        everything = parameters_of(self.method.input_type)
        return {name: field for name, field in everything.items() if name.partition(".")[0] not in self.keys_in_path}

    @cached_property
    def keys_in_path(self) -> set[str]:
        """The request's JSON keys that a path variable sets, or that would identify the resource a second time."""
        taken = [self.name_field]
        for *_, field in self.variables.values():
            taken += field.containing_oneof.fields if field.containing_oneof else [field]
        return {key for key, path in keys_of(self.method.input_type).items() if path[-1] in taken}

    @cached_property
    def id_or_name(self) -> str:
        """The path variable that accepts a name as well as an id; empty if there is none."""
        return next((name for name in self.variables if name in ("job_id", "workflow_id")), "")

    @cached_property
    def name_field(self) -> Field | None:
        """The request's JobName field, which receives `id_or_name` if it is a name.

        None if the RPC has no such field.
        """
        fields = self.method.input_type.fields if self.id_or_name else ()
        return next((field for field in fields if field.message_type and field.message_type.name == "JobName"), None)

    def takes(self, field_name: str) -> bool:
        return field_name in self.method.input_type.fields_by_name
