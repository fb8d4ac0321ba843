"""Reports the state and the error that the Celery result backend has stored for a task.

A node has no Celery and never unpickles, so this module reads the format of celery/results/store.py by itself. It
reveals neither a task's result nor its arguments. Every role that may call Explain may also read these keys.
"""

import hashlib
import json
import re
import shlex

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.api.explain.executions import error_line
from raftsched.common import masking
from raftsched.model import limits
from raftsched.model.celery_tasks import ID_LABEL
from raftsched.state.queries.jobs import DEFAULT_NAME, JobRecord
from raftsched.state.queries.key_values import changed_keys
from raftsched.store.executions.dedup_rows import Name
from raftsched.v1.explain_pb2 import Explanation

_TEXT_MAX_LENGTH = 4_000
# The reasons of the states that come with an error. Any other state but SUCCESS is that of a running task.
_ERROR_REASONS = {"FAILURE": "FAILED", "RETRY": "BACKOFF", "REVOKED": "CANCELLED"}
# Finds the state without decoding. It is the first field in JSON, msgpack and pickle, and an unindented one in YAML.
_STATE = re.compile(rb'(?s)(?:\A(?:\{"|.\xa6|\x80.{10}\}\x94\(\x8c\x06)|\n)status\W{1,4}(\w[\w .-]{0,99})')


def explain_task_of(ctx: ExplainContext, job: JobRecord | None) -> list[Explanation]:
    """Returns [] unless the job is a Celery task with a stored state."""
    task_id = job and job.row.labels.get(ID_LABEL)
    return explain_task(ctx, job.profile.namespace, task_id) if job and task_id else []


def explain_task(ctx: ExplainContext, namespace: str, task_id: str) -> list[Explanation]:
    """Returns [] if the task has no stored state. The fact has no `job_id`, because each retry is another job."""
    namespace = namespace or DEFAULT_NAME
    if not (stored := _value_of(ctx, namespace, _key_of(task_id))):
        return []
    form, value = stored[:1], stored[1:]
    if form == b">":
        # A large value lies in parts (celery/large_values.py), of which the first has the state.
        value = _value_of(ctx, namespace, f"celery/part/{value[:64].decode(errors='replace')}/0")
    state, error = _state_and_error(value)
    subject = f"the Celery task {task_id}"
    if not state:
        return [make_explanation("NO_RECORD", f"{subject} has a stored state that only its application can decode")]
    summary = f"{subject} has the state {error_line(state)}"
    if state not in _ERROR_REASONS:
        return [make_explanation("SUCCEEDED" if state == "SUCCESS" else "RUNNING", summary)]
    if error is not None:
        summary += f": {error_line(error)}" if error else ", with an error that only its application can decode"
    return [make_explanation(_ERROR_REASONS[state], summary, error=error or "")]


def explain_task_named_like(ctx: ExplainContext, job: JobRecord) -> list[Explanation]:
    """Returns [] unless the job's name is also the id of a task with a stored state."""
    found = explain_task(ctx, job.profile.namespace, job.row.name)
    for fact in found:
        fact.remedy = "The task's id is also this job's name. List the task's own jobs."
        label = shlex.quote(f"{ID_LABEL}={job.row.name}")
        fact.command = f"raftsched job list --namespace {job.profile.namespace} --label {label}"
    return found


def _key_of(task_id: str) -> str:
    name = f"celery-task-meta-{task_id}"
    key = f"celery/result/{name}"
    is_plain = key.isascii() and key.isprintable() and len(key) <= limits.DEDUP_KEY_MAX_LENGTH
    return key if is_plain else f"celery/result-digest/{hashlib.sha256(name.encode()).hexdigest()}"


def _value_of(ctx: ExplainContext, namespace: str, key: str) -> bytes:
    values = changed_keys(ctx.view, {Name(namespace, key): 0}).response.values
    return values[0].value if values else b""


def _state_and_error(value: bytes) -> tuple[str, str | None]:
    """Either is "" if it cannot be read. Only a whole JSON document gives the error, which is None if it has none."""
    try:
        meta = json.loads(value)
    except (ValueError, RecursionError):
        found = _STATE.search(value)
        return found[1].decode() if found else "", ""
    match meta:
        case {"status": str(state), "result": {"exc_type": str(name), "exc_message": message}}:
            text = ", ".join(map(str, message)) if isinstance(message, list) else str(message)
            return _printable(state), _printable(f"{name}: {text}" if text else name)
        case {"status": str(state), "result": None}:
            return _printable(state), None
        case {"status": str(state)}:
            return _printable(state), ""
    return "", ""


def _printable(text: str) -> str:
    """Masks tokens, truncates, and escapes lone surrogates, which JSON allows and protobuf refuses."""
    return masking.mask(text)[:_TEXT_MAX_LENGTH].encode(errors="backslashreplace").decode()
