"""Lets this client talk to nodes of an earlier release.

A node rejects a request that has a field it does not know, so nothing is silently ignored. The client then retries
without the field if the call still makes sense. Otherwise it raises NodeTooOld, which names the required release.
"""

import copy
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

from google.protobuf.message import Message

from raftsched.client.errors import InvalidField, NodeTooOld, RaftschedError
from raftsched.client.transport.blocking import now_s
from raftsched.client.transport.stubs import Response
from raftsched.common.descriptors import is_list
from raftsched.v1.job_pb2_comments import COMMENTS


class NewField(NamedTuple):
    """A request field that was added after release 0.1.0."""

    # The first release that knows the field.
    release: str
    # Whether the call makes sense without the field.
    is_droppable: bool = False
    is_droppable_if_false: bool = False


# By the field's full name, such as "raftsched.v1.Job.name". A test keeps the table complete.
NEW_FIELDS: dict[str, NewField] = {
    # The comment of a job setting in job.proto ends with its release, as in "Since 0.2.0."
    **{name: NewField(since[1]) for name, text in COMMENTS.items() if (since := re.search(r"Since ([\d.]+)\.$", text))},
    "raftsched.v1.Job.wait_reason": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.Job.awaits_replay": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.Job.earlier_ids": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.Job.last_run": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.Job.recent_runs": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.Job.unsuccessful_run": NewField("2.0.0", is_droppable=True),
    "raftsched.v1.AuditFilter.exclude_creates": NewField("2.0.0"),
    "raftsched.v1.Job.workflow_name": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.Job.cron_words": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.Job.step": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.Limit.warning": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.Limit.is_default": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.Limit.circuit_breaker": NewField("0.6.0"),
    "raftsched.v1.Limit.open_circuits": NewField("0.6.0", is_droppable=True),
    "raftsched.v1.SignalJobRequest.request_id": NewField("0.7.0", is_droppable=True),
    "raftsched.v1.ScheduleChange.saved_by_execution_id": NewField("1.0.0", is_droppable=True),
    "raftsched.v1.ReplayDeadLettersRequest.from_entry": NewField("1.0.0"),
    "raftsched.v1.ListJobsRequest.host_jobs": NewField("1.0.0"),
    "raftsched.v1.ListExecutionsRequest.waiting_flows": NewField("1.0.0"),
    "raftsched.v1.KeyWrite.if_version": NewField("0.7.0"),
    "raftsched.v1.Limit.ignore_streaks": NewField("0.7.0"),
    "raftsched.v1.Limit.open_handlers": NewField("0.7.0", is_droppable=True),
    "raftsched.v1.JobFilter.recurring": NewField("0.3.0"),
    "raftsched.v1.JobFilter.search_steps": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.ExecutionFilter.search_steps": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.ListJobsRequest.recent_runs": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.ListJobsRequest.order": NewField("0.2.0"),
    "raftsched.v1.JobFilter.name_contains": NewField("0.2.0"),
    "raftsched.v1.JobFilter.last_outcomes": NewField("0.2.0"),
    "raftsched.v1.ListExecutionsRequest.filter": NewField("0.2.0"),
    "raftsched.v1.ListDeadLettersRequest.filter": NewField("0.2.0"),
    "raftsched.v1.ListDeadLettersRequest.newest_first": NewField("0.2.0"),
    "raftsched.v1.AddNodeRequest.request_id": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.RemoveNodeRequest.request_id": NewField("0.2.0", is_droppable=True),
    "raftsched.v1.TransferLeadershipRequest.request_id": NewField("0.2.0", is_droppable=True),
    # For older nodes, delays.py converts these delays to absolute times, all counted from one instant.
    "raftsched.v1.Job.delay": NewField("0.2.0"),
    "raftsched.v1.Job.start_delay": NewField("0.2.0"),
    "raftsched.v1.Job.end_delay": NewField("0.2.0"),
    "raftsched.v1.GetWorkflowRequest.name": NewField("0.2.0"),
    "raftsched.v1.CancelJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.PauseJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.ResumeJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.TriggerJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.RescheduleJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.DeleteJobRequest.name": NewField("0.2.0"),
    "raftsched.v1.UpdateJobRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.ListSkippedOccurrencesRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.ListOccurrencesRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.PreviewBackfillRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.ListBackfillsRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.CreateBackfillRequest.job_name": NewField("0.2.0"),
    "raftsched.v1.Dependencies.job_names": NewField("0.2.0"),
    "raftsched.v1.TriggerJobRequest.content_type": NewField("0.3.0"),
    "raftsched.v1.TriggerJobRequest.derived_content_type": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.AlertChannel.health": NewField("0.3.0", is_droppable=True),
    "raftsched.v1.AlertChannel.secret_file": NewField("0.3.0"),
    "raftsched.v1.BulkAction.due_jobs": NewField("0.3.0"),
    "raftsched.v1.BulkAction.keep_progress": NewField("0.4.0"),
    "raftsched.v1.ReplayDeadLettersRequest.keep_progress": NewField("0.4.0"),
    "raftsched.v1.CreateGrantRequest.replace": NewField("0.4.0"),
    "raftsched.v1.CreateGrantRequest.overlap": NewField("0.4.0"),
    "raftsched.v1.CreateGrantRequest.reinstate": NewField("0.4.0", is_droppable_if_false=True),
    "raftsched.v1.Job.parent": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.Job.children": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.Job.key": NewField("0.4.0"),
    "raftsched.v1.Job.if_waiting": NewField("0.4.0"),
    "raftsched.v1.Job.if_running": NewField("0.4.0"),
    "raftsched.v1.Job.max_delay": NewField("0.4.0"),
    "raftsched.v1.Job.omitted_payload_bytes": NewField("0.5.0"),
    "raftsched.v1.Job.sends": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.JobFilter.parent_job_id": NewField("0.4.0"),
    "raftsched.v1.ExecutionFilter.parent_job_id": NewField("0.4.0"),
    "raftsched.v1.ClaimRequest.keep_while_unfinished": NewField("0.4.0"),
    "raftsched.v1.ClaimRequest.step": NewField("0.5.0"),
    "raftsched.v1.ClaimRequest.records_start": NewField("0.5.0"),
    "raftsched.v1.ClaimRequest.read_only": NewField("0.5.0"),
    "raftsched.v1.CompleteRequest.step": NewField("0.5.0"),
    "raftsched.v1.CompleteRequest.put": NewField("0.5.0"),
    "raftsched.v1.SpawnChildrenRequest.concurrent": NewField("0.5.0"),
    "raftsched.v1.CheckWaitRequest.other_signals": NewField("0.5.0"),
    "raftsched.v1.CheckWaitRequest.strict": NewField("0.5.0"),
    "raftsched.v1.ReplayDeadLettersRequest.afresh": NewField("0.5.0"),
    "raftsched.v1.BulkAction.afresh": NewField("0.5.0"),
    "raftsched.v1.ListChildrenRequest.sample": NewField("0.5.0"),
    "raftsched.v1.JobFilter.text": NewField("0.5.0"),
    "raftsched.v1.JobFilter.payload_contains": NewField("0.5.0"),
    "raftsched.v1.JobFilter.key": NewField("0.5.0"),
    "raftsched.v1.ExecutionFilter.text": NewField("0.5.0"),
    "raftsched.v1.ExecutionFilter.payload_contains": NewField("0.5.0"),
    "raftsched.v1.ExecutionFilter.key": NewField("0.5.0"),
    "raftsched.v1.Job.at_most_once": NewField("0.6.0"),
    "raftsched.v1.Job.at_most_once_grace": NewField("0.6.0"),
    "raftsched.v1.Job.fifo": NewField("0.6.0"),
    "raftsched.v1.ApplyRequest.remember_request": NewField("0.6.0"),
    "raftsched.v1.CancelExecutionRequest.abandon": NewField("0.6.0"),
    "raftsched.v1.ClaimRequest.starts_attempt": NewField("0.6.0"),
    "raftsched.v1.JobFilter.arguments": NewField("0.6.0"),
    "raftsched.v1.ExecutionFilter.arguments": NewField("0.6.0"),
    "raftsched.v1.Job.payload_preview": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListJobsRequest.payload_previews": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListExecutionsRequest.payload_previews": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListDeadLettersRequest.payload_previews": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListOccurrencesRequest.payload_previews": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListFailureGroupsRequest.payload_previews": NewField("0.5.0", is_droppable=True),
    "raftsched.v1.ListFailureGroupsRequest.ranked": NewField("0.6.0", is_droppable=True),
    "raftsched.v1.Grant.expired": NewField("0.4.0", is_droppable=True),
    "raftsched.v1.Grant.overlap_end_time": NewField("0.4.0", is_droppable=True),
}


async def call_any_release(method: Callable[..., Awaitable[Response]], request: object, timeout_s: float) -> Response:
    """Calls a stub's method, and retries without each field that the node does not know. May raise NodeTooOld."""
    deadline_s = now_s() + timeout_s
    while True:
        try:
            return await method(request, timeout=timeout_s)
        except RaftschedError as error:
            if not isinstance(request, Message) or not is_unknown_field(error):
                raise
            refusal = error
        request = for_older_node(request, refusal)
        timeout_s = deadline_s - now_s()


def is_unknown_field(error: RaftschedError) -> bool:
    """Whether a node rejected a request because of a field that its release lacks."""
    return isinstance(error, InvalidField) and "number" in error.metadata and "is not known" in error.message


def for_older_node(request: Message, refusal: RaftschedError) -> Message:
    """Returns a copy of the request without the field that the node rejected.

    Raises NodeTooOld if the call needs that field, and `refusal` itself if the field is not in NEW_FIELDS.
    """
    older = copy.deepcopy(request)
    uses = list(_new_fields(older, int(refusal.metadata["number"]), ""))
    if not uses:
        raise refusal
    for parent_message, path, field in uses:
        name = path.rpartition(".")[2]
        if not field.is_droppable and not (field.is_droppable_if_false and not getattr(parent_message, name)):
            raise NodeTooOld(
                f"needs raftsched {field.release} or later on the nodes",
                field=path,
                metadata={"release": field.release},
                code=refusal.status_code,
            )
        parent_message.ClearField(name)
    return older


def _new_fields(message: Message, number: int, prefix: str) -> Iterator[tuple[Message, str, NewField]]:
    """Yields (containing message, path, NEW_FIELDS entry) for each new field that has this field number and is set.

    Nested messages are searched too.
    """
    for field, value in message.ListFields():
        path = prefix + field.name
        if field.number == number and field.full_name in NEW_FIELDS:
            yield message, path, NEW_FIELDS[field.full_name]
        elif field.message_type is None or field.message_type.GetOptions().map_entry:
            continue
        elif is_list(field):
            for position, item in enumerate(value):
                yield from _new_fields(item, number, f"{path}[{position}].")
        else:
            yield from _new_fields(value, number, f"{path}.")
