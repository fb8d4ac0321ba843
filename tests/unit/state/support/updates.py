"""Updates a job, and reads its etag and the times of its executions."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.store import keys, rows
from raftsched.store.jobs.etag import etag_of
from raftsched.store.meta import id_gaps
from tests.unit.state.support.machines import Node, create_command


def etag(node: Node, job: int) -> str:
    stored = {name: dict(node.table(name)) for name in ("jobs", "payloads", "schedules")}
    row = stored["jobs"][keys.pack_id(job)]
    every_ms = 0
    if row[rows.JOB_SCHEDULE] != bytes(4):
        schedule = stored["schedules"][row[rows.JOB_SCHEDULE]][rows.SCHEDULE.size :]
        every_ms = command_pb2.Schedule.FromString(schedule).every_ms
    payload = stored["payloads"].get(keys.pack_id(job), b"")
    return etag_of(
        id_gaps.read(node.machine.view()),
        row,
        keys.digest_key((payload,)) if len(payload) > SMALL_PAYLOAD_MAX_BYTES else payload,
        every_ms,
    )


def update(
    node: Node,
    job: int,
    *,
    name: str | None = None,
    payload: bytes | None = None,
    reschedule: bool = False,
    **settings: Any,
) -> command_pb2.UpdateJob:
    """Returns an UpdateJob for these settings. Settings that are not given revert to the defaults of `profile`."""
    command = create_command(
        names=[name or ""], payloads=[payload or b""], **settings if reschedule else {"due_ms": 0, **settings}
    )
    return command_pb2.UpdateJob(
        job=job,
        etag=etag(node, job),
        settings=command,
        changes_name=name is not None,
        changes_payload=payload is not None,
        changes_schedule=reschedule,
    )


def times(node: Node, job: int) -> list[int]:
    """Returns the scheduled times of the job's executions, oldest first."""
    return [row.scheduled_for_ms for row in reversed(node.executions_of(job))]
