"""Parses the JSON file of `workflow create` into steps. Each step's job has the fields of the SDK's JobSpec."""

from dataclasses import replace
from typing import Any

from raftsched.cli.apply import json_reader
from raftsched.cli.apply.file_schema import EDGES, JOB_FIELDS, job_spec
from raftsched.cli.apply.outline import KeyPath, ParseError, path_of, refuse_fence
from raftsched.cli.apply.payload_checks import checked_shell_job
from raftsched.cli.apply.value_types import TEXT, InvalidValue, ValueType, list_of, table, warn_at
from raftsched.cli.parsing.text_files import with_unix_line_ends
from raftsched.cli.parsing.values import parse_zone
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import Node
from raftsched.common.saved_text import decode_text
from raftsched.model.limits import WORKFLOW_MAX_NODES

# The depth limit is generous, since payloads may be deeply nested, but it must protect Python's recursive JSON encoder.
_MAX_DEPTH = 500


# A job has the same fields as in an `apply` file, with these differences.
_JOB = table(
    JOB_FIELDS
    | {
        "name": TEXT,
        "namespace": TEXT,
        # `apply` sorts a payload's keys, so that reordering them is no change. Here they keep their order.
        "payload": ValueType({}, lambda value, _: value),
        "labels": ValueType({}, lambda value, key_path: JOB_FIELDS["labels"].convert(value or {}, key_path)),
        "time_zone": TEXT.then(lambda name: parse_zone(name) if name else None),
    },
    required=["handler"],
)


def _job(value: Any, key_path: KeyPath) -> Any:
    return job_spec(_JOB.convert(value, key_path), key_path, is_read_once=True)


_NODES = list_of(
    table({"name": TEXT, "job": ValueType({}, _job), **EDGES}, required=["name", "job"]).then(
        lambda given: Node(**given)
    )
)


class BadField(ValueError):
    """A field of the file holds a value that the cluster would not accept."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(f"{field}: {message}")
        self.field = field


def parse_workflow(text: str | bytes) -> list[Node]:
    """Parses a workflow file, and returns its steps. Raises ValueError, naming the line or field.

    The format is {"nodes": [{"name": …, "depends_on": […], "rule": …, "job": {"handler": …, …}}]}. Durations are
    written as "5m", and calendars as "NAME" or "NAME:next-open-day". Times are ISO 8601, "now" or "in 5m".
    """
    try:
        if isinstance(text, bytes):
            text = with_unix_line_ends(decode_text(text))
        document = _document(text)
    except ParseError as error:
        raise ValueError(f"line {error.line}: {error}" if error.line else str(error)) from None
    nodes = document.get("nodes") if isinstance(document, dict) else None
    if not isinstance(nodes, list) or len(document) != 1:
        raise ValueError('must be an object with "nodes", a list, and nothing else')
    if len(nodes) > WORKFLOW_MAX_NODES:
        raise BadField("nodes", f"a workflow has at most {WORKFLOW_MAX_NODES:,} steps; split this one")
    try:
        steps: list[Node] = list(_NODES.read(nodes, ("nodes",)))
    except InvalidValue as error:
        raise BadField(path_of(error.key_path), str(error)) from None
    if any(step.job.handler == SHELL_HANDLER for step in steps):
        written = json_reader.parse(text, is_typed=False, max_depth=_MAX_DEPTH)["nodes"]
        steps = [_checked(step, written[at]["job"].get("payload"), at) for at, step in enumerate(steps)]
    return steps


def _checked(step: Node, written_payload: Any, position: int) -> Node:
    """Returns the step with its shell variables as strings, or warns that a shell worker cannot run it."""
    if step.job.handler != SHELL_HANDLER:
        return step
    try:
        return replace(step, job=checked_shell_job(step.job, written_payload, ("nodes", position, "job")))
    except InvalidValue as error:
        warn_at(error.key_path)(f"a shell worker cannot run this step: {error}")
        return step


def _document(text: str) -> Any:
    if not text.strip():
        raise ValueError("the file is empty")
    refuse_fence(text)
    return json_reader.parse(text, is_typed=True, max_depth=_MAX_DEPTH)
