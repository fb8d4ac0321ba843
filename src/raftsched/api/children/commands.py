"""Validates the requests of ChildService, and converts them to commands. Every function raises InvalidField."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs import validate
from raftsched.inputs.job_keys import refuse_key
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits, sleeps
from raftsched.model.errors import InvalidField
from raftsched.state.rules.children.journal import check_amendment
from raftsched.v1 import child_pb2, execution_pb2, job_pb2

# Labels with these prefixes concern one job: they name its schedule's owner, or give it metrics of its own.
_NOT_INHERITED = ("raftsched.", "raftsched/", "crontab.")


class ParentSettings(NamedTuple):
    """What children inherit."""

    namespace: str
    tenant: str
    labels: Mapping[str, str]
    # Applies only if the call has no trace context of its own, as from a worker that does not trace.
    trace: str


def spawn_command(request: child_pb2.SpawnChildrenRequest) -> command_pb2.Command:
    """Returns the command without its jobs, which `page_of` converts."""
    _check_lease(request.execution_id, request.token)
    validate.check_text(request.key, limits.SPAWN_KEY_MAX_LENGTH, "key")
    if not request.upload:
        raise InvalidField("0 or unset; uploads are numbered from 1", field="upload")
    _check_at_most(len(request.jobs), limits.SPAWN_PAGE_MAX_JOBS, "jobs in a page", "jobs")
    if len(request.jobs) > 1:
        page_bytes = sum(job.ByteSize() for job in request.jobs)
        _check_at_most(page_bytes, limits.SPAWN_PAGE_MAX_BYTES, "bytes in a page", "jobs")
    spawn = command_pb2.SpawnChildren(
        execution=request.execution_id,
        token=request.token,
        key=request.key,
        upload=request.upload,
        offset=request.offset,
        last=request.last,
        concurrent=request.concurrent,
    )
    return command_pb2.Command(spawn_children=spawn)


def page_of(
    jobs: Sequence[job_pb2.Job], parent: ParentSettings, now_ms: int, level: int = levels.HIGHEST
) -> command_pb2.CreateJobs:
    """Completes one or more children with their parent's settings, and converts them like any batch."""
    batch = job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id="unused")
    labels = {key: value for key, value in parent.labels.items() if not key.startswith(_NOT_INHERITED)}
    inherited = parent._replace(labels=labels)
    for number, job in enumerate(batch.jobs):
        try:
            _make_child(job, inherited)
        except InvalidField as error:
            error.field = f"jobs[{number}].{error.field}"
            raise
    create = convert_request(batch, now_ms, no_calendar, level).create_jobs
    # A repeated page is recognized by its spawn and offset, not by an idempotency key.
    create.key_namespace, create.key, create.fingerprint = "", "", b""
    return create


def _make_child(job: job_pb2.Job, parent: ParentSettings) -> None:
    if (kind := job.WhichOneof("schedule")) is None:
        job.run_at.SetInParent()
    elif kind not in ("run_at", "delay"):
        raise InvalidField("does not apply to a child, which runs once: at run_at, after delay, or at once", field=kind)
    if job.HasField("name"):
        raise InvalidField("a child has no name; use labels to find it", field="name")
    refuse_key(job, "a child")
    if job.namespace not in ("", parent.namespace):
        raise InvalidField(f"a child lives in its parent's namespace, {parent.namespace}", field="namespace")
    job.namespace = parent.namespace
    if parent.tenant and not job.tenant:
        job.tenant = parent.tenant
    if parent.labels:
        job.labels.update({**parent.labels, **job.labels})
        _check_at_most(len(job.labels), limits.LABELS_MAX_COUNT, "own and inherited labels", "labels")


def wait_command(request: child_pb2.CheckWaitRequest) -> command_pb2.Command:
    _check_lease(request.execution_id, request.token)
    validate.check_text(request.signal, limits.SIGNAL_NAME_MAX_LENGTH, "signal")
    _check_at_most(len(request.other_signals), limits.SIGNALS_MAX - 1, "names", "other_signals")
    for number, name in enumerate(request.other_signals):
        validate.check_text(name, limits.SIGNAL_NAME_MAX_LENGTH, f"other_signals[{number}]")
    if request.signal and (request.after_spawn or request.through_spawn or request.fail_fast):
        raise InvalidField("excludes after_spawn, through_spawn and fail_fast, which concern children", field="signal")
    if request.after_spawn > request.through_spawn:
        raise InvalidField("must not be above through_spawn", field="after_spawn")
    wait = command_pb2.CheckWait(
        execution=request.execution_id,
        token=request.token,
        after_spawn=request.after_spawn,
        through_spawn=request.through_spawn,
        fail_fast=request.fail_fast,
        signal=request.signal,
        repeat=request.repeat,
        other_signals=request.other_signals,
    )
    if request.HasField("strict"):
        wait.strict = request.strict
    if request.HasField("timeout"):
        wait.timeout_ms = validate.duration_ms(request.timeout, "timeout", low_ms=0, high_ms=limits.WAIT_TIMEOUT_MAX_MS)
    if request.HasField("sleep"):
        _check_sleep(request)
        wait.sleep.CopyFrom(request.sleep)
    return command_pb2.Command(check_wait=wait)


def check_unused(request: child_pb2.GetJournalRequest) -> None:
    if request.signals and not request.unused:
        raise InvalidField("needs `unused`", field="signals")
    _check_at_most(len(request.signals), limits.SIGNALS_MAX, "names", "signals")


def _check_sleep(request: child_pb2.CheckWaitRequest) -> None:
    if request.signal != sleeps.SIGNAL:
        raise InvalidField(f"is only for a wait for the signal {sleeps.SIGNAL}", field="sleep")
    validate.check_text(request.sleep.name, limits.SLEEP_NAME_MAX_LENGTH, "sleep.name")
    validate.duration_ms(request.sleep.duration, "sleep.duration", low_ms=0, high_ms=limits.WAIT_TIMEOUT_MAX_MS)


def cancel_command(request: child_pb2.CancelChildrenRequest) -> command_pb2.Command:
    _check_lease(request.execution_id, request.token)
    if not request.spawn:
        raise InvalidField("0 or unset; spawns are numbered from 1", field="spawn")
    cancel = command_pb2.CancelChildren(execution=request.execution_id, token=request.token, spawn=request.spawn)
    return command_pb2.Command(cancel_children=cancel)


def amend_command(request: child_pb2.AmendJournalRequest) -> command_pb2.Command:
    _check_lease(request.execution_id, request.token)
    validate.check_text(request.patch, limits.PATCH_NAME_MAX_LENGTH, "patch")
    check_amendment(request)
    for number, name in enumerate(request.unhandled_steps):
        validate.check_text(name, limits.DEDUP_KEY_MAX_LENGTH, f"unhandled_steps[{number}]")
    request.warning = request.warning[: limits.JOURNAL_WARNING_MAX_LENGTH]
    return command_pb2.Command(amend_journal=request)


def cleanup_command(request: child_pb2.SetCleanupRequest) -> command_pb2.Command:
    """Returns the command without its job, which `cleanup_page` converts."""
    _check_lease(request.execution_id, request.token)
    if not request.name:
        raise InvalidField(f"empty; 1–{limits.CLEANUP_NAME_MAX_LENGTH} characters are allowed", field="name")
    validate.check_text(request.name, limits.CLEANUP_NAME_MAX_LENGTH, "name")
    cleanup = command_pb2.SetCleanup(
        execution=request.execution_id, token=request.token, name=request.name, repeat=request.repeat
    )
    return command_pb2.Command(set_cleanup=cleanup)


def cleanup_page(job: job_pb2.Job, parent: ParentSettings, now_ms: int, level: int) -> command_pb2.CreateJobs:
    if (kind := job.WhichOneof("schedule")) and getattr(job, kind).ByteSize():
        raise InvalidField(
            "does not apply to a cleanup, which runs when its flow is cancelled", field=f"cleanup.{kind}"
        )
    job.ClearField("schedule")
    try:
        return page_of([job], parent, now_ms, level)
    except InvalidField as error:
        error.field = error.field.replace("jobs[0]", "cleanup")
        raise


def continue_command(request: child_pb2.ContinueAsNewRequest) -> command_pb2.Command:
    _check_lease(request.execution_id, request.token)
    validate.check_payload(request.payload)
    return command_pb2.Command(continue_as_new=request)


def signal_command(request: child_pb2.SignalJobRequest) -> command_pb2.Command:
    """Returns the command without its job, whose name may have to be resolved."""
    if request.execution_id and (request.id or request.HasField("name")):
        raise InvalidField("give either a job or an execution", field="execution_id")
    validate.check_signal_name(request.signal)
    _check_at_most(len(request.value), limits.SIGNAL_MAX_BYTES, "bytes", "value")
    if request.encoding not in execution_pb2.ResultEncoding.values():
        raise InvalidField("must be BYTES, TEXT, JSON or JSON_BYTES", field="encoding")
    signal = command_pb2.SignalJob(
        execution=request.execution_id, signal=request.signal, value=request.value, encoding=request.encoding
    )
    signal.distinct = request.distinct
    return command_pb2.Command(signal_job=signal)


def _check_lease(execution: int, token: int) -> None:
    validate.check_id(execution, "execution_id")
    validate.check_id(token, "token")


def _check_at_most(count: int, limit: int, what: str, field: str) -> None:
    if count > limit:
        raise InvalidField(
            f"{count:,} {what} are too many; at most {limit:,} are allowed", field=field, limit=str(limit)
        )
