"""Moves executions to their job's current handler and queue.

An execution keeps the profile (the interned job settings) that it fired with. Without this module, renaming a job's
handler or queue would strand its waiting executions and its replays, since no worker would serve them.

The executions of a named schedule do not depend on which workers are connected. Those that wait move
when the schedule does (commands/named_schedules/rerouting.py). A leased one moves when it is next made ready.
"""

from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_heads, job_table, schedule_records

_WAITING = (ExecutionState.PENDING, ExecutionState.FAILED, ExecutionState.SNOOZED)


def profile_for(context: ApplyContext, job_row: bytes, execution_row: bytes, *, takes_payload: bool = False) -> Profile:
    """Returns the execution's profile with the job's current handler and queue, and all other settings unchanged.

    `takes_payload` says that the execution will run with the job's current payload. It then gets the job's content
    type too. In any case it starts at most once if the job now does.
    """
    profile_key = execution_row[rows.EXECUTION_PROFILE]
    own, present = context.catalog.profile(profile_key), context.catalog.profile(job_row[rows.JOB_PROFILE])
    content_type = present.message.content_type
    is_retyped = takes_payload and content_type != own.message.content_type
    is_moved = (own.handler, own.queue) != (present.handler, present.queue)
    gains_grace = present.at_most_once_grace_ms > 0 and not own.at_most_once_grace_ms
    if not (is_moved or is_retyped or gains_grace):
        return own
    # In protobuf, a field that is appended overrides the earlier value. All replicas must store the same bytes, so each
    # field is serialized separately: one field has the same encoding in every protobuf version, but a whole message may
    # not.
    serialized = (
        own.serialized
        + command_pb2.Profile(handler=present.message.handler).SerializeToString()
        + command_pb2.Profile(queue=present.message.queue).SerializeToString()
        + command_pb2.Profile(content_type=content_type if is_retyped else "").SerializeToString()
        + command_pb2.Profile(at_most_once=gains_grace).SerializeToString()
        + command_pb2.Profile(at_most_once_grace_ms=present.at_most_once_grace_ms * gains_grace).SerializeToString()
    )
    # The sweep that deletes unused profiles must run: the old profile may now be unused, and so will the new one be if
    # the caller rejects the command.
    context.catalog.marks.note_reference_dropped()
    return context.catalog.intern_profile(serialized)


def reroute_stranded(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Gives the job's new handler and queue to its waiting executions that no connected worker could run otherwise."""
    for execution_key, execution_row in unfinished.in_flight(context, packed_job, job_row)[0]:
        status, own = (
            execution_row[rows.EXECUTION_STATUS],
            context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]),
        )
        worker_groups = context.worker_groups.serving(own.message.queue)
        is_large = rows.number_at(execution_row, rows.EXECUTION_PAYLOAD_BYTES) > SMALL_PAYLOAD_MAX_BYTES
        if status not in _WAITING or any(
            handlers.takes(own.message.handler, own.message.namespace, is_large=is_large) for handlers in worker_groups
        ):
            continue
        _move(context, job_row, execution_key, execution_row)


def follows_schedule(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job's executions always move to its queue. That includes a flow of a schedule that was removed."""
    if job_row[rows.JOB_NAME_BYTES] == rows.NO_NAME:
        return False
    namespace, writer = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace, context.writer
    is_saved = schedule_records.is_saved_by_name(writer, packed_job, namespace, rows.job_name(job_row))
    return is_saved or schedule_records.was_removed(writer, packed_job)


def move_waiting(context: ApplyContext, job_row: bytes, executions: Iterable[unfinished.Execution]) -> None:
    """Moves those of the job's executions that wait in another queue than the job's."""
    queue = context.catalog.profile(job_row[rows.JOB_PROFILE]).queue
    for execution_key, execution_row in executions:
        is_waiting = execution_row[rows.EXECUTION_STATUS] in _WAITING
        if is_waiting and context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).queue != queue:
            _move(context, job_row, execution_key, execution_row)


def on_ready_again(context: ApplyContext, ready: ExecutionBatch) -> None:
    """Call after executions have returned to the ready queue, since their schedules may have moved meanwhile."""
    # Firing has just read the heads of these jobs, whereas each definition may have to come from the disk.
    profiles = job_heads.profiles_of(context.writer, jobs := ready["job"])
    for at in (profiles != ready["profile"]).nonzero()[0].tolist():
        job_row = job_table.get(context.writer, packed_job := keys.pack_id(jobs.item(at)))
        if job_row and follows_schedule(context, packed_job, job_row):
            move_waiting(context, job_row, context.executions.get_many([keys.pack_id(ready.ids.item(at))]))


def _move(context: ApplyContext, job_row: bytes, execution_key: bytes, execution_row: bytes) -> None:
    own = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    if (present := profile_for(context, job_row, execution_row)).id == own.id:
        return
    context.executions.put(execution_key, rows.changed_execution(execution_row, profile=present.id), same_state=True)
    if execution_row[rows.EXECUTION_STATUS] == ExecutionState.PENDING:
        ready, execution = context.ready_for(execution_row[rows.EXECUTION_SUSPICION]), keys.unpack_id(execution_key)
        ready.remove(execution, own)
        ready.add_each({execution: present})
