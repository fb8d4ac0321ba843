"""Reads one job, by id or by name, and assembles the JobRecord from which the API builds its response.

A job's settings are in its profile, an interned row that all jobs with the same settings share.
"""

from dataclasses import dataclass
from functools import lru_cache
from typing import TypeVar

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.model.errors import StoreCorrupt, UnknownName
from raftsched.model.jitter import job_jitter_ms
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.profiles import read_profile
from raftsched.state.queries.audit import jobs_with_name
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table, key_rows, payloads, predecessors, profile_rows, retirement_flags
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.store.jobs.etag import etag_of
from raftsched.store.jobs.step_names import StepName, step_name
from raftsched.store.meta import id_gaps, sweep_rows
from raftsched.v1 import job_pb2

_CACHED_PROFILES = 1_024
# The state of a one-off job that has fired, by the status of its last execution.
STATE_OF_FIRED: dict[int, int] = {
    **dict.fromkeys(map(int, ExecutionState), job_pb2.JOB_STATE_ACTIVE),
    ExecutionState.SUCCEEDED: job_pb2.JOB_STATE_SUCCEEDED,
    ExecutionState.DEAD_LETTER: job_pb2.JOB_STATE_DEAD_LETTER,
    ExecutionState.CANCELLED: job_pb2.JOB_STATE_CANCELLED,
}
# The states that a job may have, by the value of its rows.JOB_STATE.
STATES_OF_STORED: dict[int, tuple[int, ...]] = {
    rows.JOB_WAITING: (job_pb2.JOB_STATE_SCHEDULED,),
    rows.JOB_AWAITING_TICKS: (job_pb2.JOB_STATE_SCHEDULED,),
    rows.JOB_FIRED: tuple(dict.fromkeys(STATE_OF_FIRED.values())),
    rows.JOB_CANCELLED: (job_pb2.JOB_STATE_CANCELLED,),
    rows.JOB_COMPLETED: (job_pb2.JOB_STATE_COMPLETED,),
    rows.JOB_PAUSED: (job_pb2.JOB_STATE_PAUSED,),
    rows.JOB_BLOCKED_PAUSED: (job_pb2.JOB_STATE_PAUSED,),
    rows.JOB_BLOCKED: (job_pb2.JOB_STATE_BLOCKED,),
    rows.JOB_UPSTREAM_FAILED: (job_pb2.JOB_STATE_UPSTREAM_FAILED, job_pb2.JOB_STATE_NOT_NEEDED),
}


@dataclass(slots=True)
class JobRecord:
    """A job with its settings and related rows, but without its payload.

    `state` is a raftsched.v1.JobState. A one-off has no `schedule`.
    """

    id: int
    row: rows.JobRow
    state: int
    serialized_profile: bytes
    schedule: command_pb2.Schedule | None
    # Set while the job is paused.
    paused_ms: int = 0
    pause_note: str = ""
    # The upstreams and the dependency rule; None for a job without upstreams.
    wait: Wait | None = None
    # The id of the job's workflow, or 0.
    workflow: int = 0
    # The job's approximate size in a response, without its payload.
    size_bytes: int = 0
    last_execution_row: bytes | None = None
    step: StepName | None = None
    # When a COMPLETED job was paused, or 0. Such a pause affects only its overlap queue and its backfill.
    completed_paused_ms: int = 0
    # If an execution has spawned this job: that parent's record of its children, its *family*.
    parent: families.Family | None = None
    # The job key, and the number of creates that the job stands for. Empty and 0 for a job without a key.
    key: str = ""
    sends: int = 0
    # The wait in which the newest execution is suspended.
    last_waiting: families.Wait | None = None

    @property
    def profile(self) -> command_pb2.Profile:
        """The message is cached and shared, so callers must not change it."""
        return _decoded_profile(self.serialized_profile)

    @property
    def waits(self) -> bool:
        """Whether the job is waiting to fire for `row.scheduled_for_ms`. Otherwise that field is not its next run."""
        return self.row.state == rows.JOB_WAITING


@dataclass(slots=True)
class ListedJob(JobRecord):
    """A job as lists show it: with its etag, and with its payload unless that is large (store/jobs/payloads.py)."""

    small_payload: bytes = b""
    etag: str = ""


@dataclass(slots=True)
class WholeJob(ListedJob):
    """A job with its payload, which may have megabytes."""

    payload: bytes = b""


AnyJob = TypeVar("AnyJob", bound=JobRecord)
_Listed = TypeVar("_Listed", bound=ListedJob)


def get_job(view: View, job: int) -> JobRecord | None:
    """Returns the job with this id, or None."""
    job_row = job_table.get(view, keys.pack_id(job))
    return job_record(view, job, job_row) if job_row is not None else None


def get_listed_job(view: View, job: int) -> ListedJob | None:
    job_row = job_table.get(view, keys.pack_id(job))
    return listed_record(view, job, job_row) if job_row is not None else None


def get_whole_job(view: View, job: int) -> WholeJob | None:
    if (job_row := job_table.get(view, keys.pack_id(job))) is None:
        return None
    record = _with_etag(view, _record(WholeJob, view, job, job_row), job_row, id_gaps.read(view))
    record.payload = record.small_payload or _payload(view, record)
    return record


def get_job_as_created(view: View, job: int) -> ListedJob | None:
    """Returns a job that the newest log entry created, as it was before any Fire command in the same entry.

    A job that is due at once may be created and fired in one entry. The response to the create still shows it as
    waiting.
    """
    packed_job = keys.pack_id(job)
    if (job_row := job_table.get(view, packed_job)) is None:
        return None
    if job_row[rows.JOB_STATE] == rows.JOB_FIRED and view.get(view.tables.waits, packed_job) is None:
        job_row = rows.changed_job(job_row, state=rows.JOB_WAITING, last_execution=keys.NO_EXECUTION)
    return listed_record(view, job, job_row)


def new_one_off(
    view: View, job: int, job_row: bytes, profile: bytes, payload: bytes, gaps: list[id_gaps.Gap]
) -> ListedJob:
    """Like `get_job_as_created` for a one-off without a job key, given its row, serialized profile and payload."""
    record = ListedJob(job, rows.JobRow.unpack(job_row), job_pb2.JOB_STATE_SCHEDULED, profile, None)
    return _with_etag(view, record, job_row, gaps, payload)


def waiting_job_of_key(view: View, namespace: str, handler: str, key: str) -> int:
    """Returns the job key's unfinished job that was never leased, or 0."""
    for job in key_rows.unfinished_jobs(view, namespace, handler, key)[-1:]:
        job_row = job_table.get(view, keys.pack_id(job))
        execution_row = job_row and last_execution_row(view, job_row)
        if not execution_row or not any(execution_row[rows.EXECUTION_TOKEN]):
            return job
    return 0


def find_job_by_name(view: View, namespace: str, name: str) -> JobRecord | None:
    """Returns the last job that took this name, in whatever state it is; None if there is none."""
    packed_job = job_names.current_job(view, namespace, name)
    return get_job(view, keys.unpack_id(packed_job)) if packed_job is not None else None


def jobs_of_name(view: View, namespace: str, name: str) -> set[int]:
    """Returns the ids of the name's current job, and of its replaced or pruned predecessors that are still stored."""
    namespace = namespace or DEFAULT_NAME
    newest = int.from_bytes(job_names.current_job(view, namespace, name) or b"")
    retired = (
        job for job in jobs_with_name(view, namespace, name) if retirement_flags.is_retired(view, keys.pack_id(job))
    )
    steps = predecessors.kept_steps(view, newest, name)
    moved = predecessors.retired_steps(view, namespace, name)
    return {newest, *retired, *steps, *moved, *predecessors.of_job(view, namespace, name, newest)} - {0}


def derived_state(view: View, job_row: bytes, last_row: bytes | None = None) -> int:
    """Returns the job's raftsched.v1.JobState. For a one-off job that has fired, it follows from the last execution.

    A caller that has read `last_execution_row` already may pass it as `last_row`.
    """
    stored = job_row[rows.JOB_STATE]
    if stored == rows.JOB_UPSTREAM_FAILED:
        is_error_step = get_profile(view, job_row[rows.JOB_PROFILE]).dependency_rule == Rule.ANY_FAILED
        return job_pb2.JOB_STATE_NOT_NEEDED if is_error_step else job_pb2.JOB_STATE_UPSTREAM_FAILED
    if stored != rows.JOB_FIRED:
        return STATES_OF_STORED[stored][0]
    last = keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION])
    status = last_row[rows.EXECUTION_STATUS] if last_row else ExecutionReader(view).status(last)
    if status is None:
        raise StoreCorrupt(f"execution {last} of a job is missing")
    return STATE_OF_FIRED[status]


def get_profile(view: View, profile: bytes) -> command_pb2.Profile:
    """Returns the profile with this key. The message is cached and shared, so callers must not change it."""
    return _decoded_profile(_serialized_profile(view, profile))


def _serialized_profile(view: View, profile: bytes) -> bytes:
    # A profile never changes. The catalog clears this cache when it removes one.
    cached: dict[bytes, bytes] = view.shared.setdefault(command_pb2.Profile, {})
    if (found := cached.get(profile)) is None:
        if len(cached) >= _CACHED_PROFILES:
            cached.clear()
        found = cached[profile] = profile_rows.read(view, profile).serialized
    return found


def lane_of(view: View, profile: bytes) -> bytes:
    """Returns the lane of the profile with this key.

    The lane's key lacks the namespace that is added once a worker is restricted to one (store/queues/lane_keys.py).
    """
    return read_profile(view, profile).lane


def jitter_of(job: int, profile: command_pb2.Profile) -> int:
    """Returns the job's fixed offset from tick to due time, in milliseconds; negative for a job that runs early."""
    return job_jitter_ms(job, profile.jitter_ms, profile.jitter_ms if profile.jitter_around else 0)


def last_execution_row(view: View, job_row: bytes) -> bytes | None:
    """Returns the row of the job's newest execution; None if it has none or retention has removed it."""
    execution_key = job_row[rows.JOB_LAST_EXECUTION]
    return ExecutionReader(view).get(execution_key) if execution_key != keys.NO_EXECUTION else None


def waiting_of(view: View, execution: int, execution_row: bytes) -> families.Wait | None:
    """Returns the wait in which the execution is suspended. Without a timeout, its deadline is `families.NEVER_MS`."""
    if not families.may_be_suspended(execution_row):
        return None
    return families.wait_under(view, execution, rows.ExecutionRow.unpack(execution_row).token)


def job_record(view: View, job: int, job_row: bytes) -> JobRecord:
    return _record(JobRecord, view, job, job_row)


def listed_record(view: View, job: int, job_row: bytes) -> ListedJob:
    return _with_etag(view, _record(ListedJob, view, job, job_row), job_row, id_gaps.read(view))


def _with_etag(view: View, record: _Listed, job_row: bytes, gaps: list[id_gaps.Gap], payload: bytes = b"") -> _Listed:
    """Fills in the fields of ListedJob. It reads the payload unless the caller passes it."""
    if record.row.payload_bytes <= SMALL_PAYLOAD_MAX_BYTES:
        hashed = record.small_payload = payload or _payload(view, record)
    elif not (hashed := payloads.stored_digest(view, view.tables.payloads, keys.pack_id(record.id)) or b""):
        raise StoreCorrupt(f"the digest of job {record.id}'s payload is missing")
    record.etag = etag_of(gaps, job_row, hashed, record.schedule.every_ms if record.schedule is not None else 0)
    return record


def _payload(view: View, record: JobRecord) -> bytes:
    payload = view.get(view.tables.payloads, keys.pack_id(record.id)) if record.row.payload_bytes else b""
    if payload is None:
        raise StoreCorrupt(f"the payload of job {record.id} is missing")
    return payload


def _record(make: type[AnyJob], view: View, job: int, job_row: bytes) -> AnyJob:
    row = rows.JobRow.unpack(job_row)
    schedule = None
    if row.schedule:
        stored = view.get(view.tables.schedules, keys.pack_small_id(row.schedule))
        if stored is None:
            raise StoreCorrupt(f"schedule {row.schedule} of job {job} is missing")
        schedule = _decoded_schedule(stored[rows.SCHEDULE.size :])
    serialized_profile = _serialized_profile(view, job_row[rows.JOB_PROFILE])
    profile = _decoded_profile(serialized_profile)
    paused_ms, note = _pause(view, job) if row.state in rows.PAUSED_STATES else (0, "")
    wait = _wait(view, job) if profile.dependency_rule else None
    workflow = view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_WORKFLOW))
    shared_bytes = profile.ByteSize() + (schedule.ByteSize() if schedule is not None else 0)
    key = key_rows.of_job(view, keys.pack_id(job)) if profile.has_key else key_rows.KeyOfJob()
    last_row = last_execution_row(view, job_row)
    is_finished = row.state == rows.JOB_COMPLETED or (row.name and row.state == rows.JOB_FIRED)
    return make(
        job,
        row,
        derived_state(view, job_row, last_row),
        serialized_profile,
        schedule,
        paused_ms,
        note,
        wait,
        keys.unpack_id(workflow) if workflow is not None else 0,
        step=step_name(view, job) if workflow is not None else None,
        completed_paused_ms=_completed_paused_ms(view, job) if is_finished else 0,
        last_execution_row=last_row,
        parent=families.parent_of(view, job),
        key=key.text,
        sends=key.sends,
        last_waiting=waiting_of(view, row.last_execution, last_row) if last_row else None,
        size_bytes=len(job_row) + shared_bytes + (len(wait.upstreams) if wait is not None else 0),
    )


def _wait(view: View, job: int) -> Wait:
    """Returns the upstreams and the dependency rule of a dependent job."""
    value = view.get(view.tables.waits, keys.pack_id(job))
    if value is None:
        raise StoreCorrupt(f"job {job} has a dependency rule, but its list of upstreams is missing")
    return Wait.unpack(value)


def _pause(view: View, job: int) -> tuple[int, str]:
    """Returns when the job was paused, and the note that gives the reason."""
    value = view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_PAUSE))
    if value is None:
        raise StoreCorrupt(f"job {job} is paused, but the record of its pause is missing")
    return rows.PAUSE.unpack_from(value)[0], value[rows.PAUSE.size :].decode()


def _completed_paused_ms(view: View, job: int) -> int:
    return int.from_bytes(
        view.get(view.tables.extras, keys.extra(keys.pack_id(job), keys.EXTRA_COMPLETED_PAUSE)) or b""
    )


@lru_cache(maxsize=4_096)
def _decoded_profile(serialized: bytes) -> command_pb2.Profile:
    return command_pb2.Profile.FromString(serialized)


@lru_cache(maxsize=4_096)
def _decoded_schedule(serialized: bytes) -> command_pb2.Schedule:
    return command_pb2.Schedule.FromString(serialized)


# The default namespace and queue. They count as existing even before any job has used them and they have an id.
DEFAULT_NAME = "default"
_NO_ID = 0


def interned_id(view: View, kind: int, text: str, field: str) -> int | None:
    """Returns the interned id of a namespace, queue or handler name; None if the name is empty.

    A name that is no longer used gets an id that matches nothing. A name that was never used raises UnknownName for
    `field`.
    """
    if not text:
        return None
    key = keys.interned(kind, text)
    found = view.get(view.tables.interned, key) if len(key) <= keys.MAX_KEY_BYTES else None
    if found is not None:
        return keys.unpack_small_id(found)
    is_default = text == DEFAULT_NAME and kind != keys.HANDLER
    if is_default or sweep_rows.may_be_retired(view.get(view.tables.meta, sweep_rows.META_RETIRED), key):
        return _NO_ID
    raise UnknownName(field=field, name=text)
