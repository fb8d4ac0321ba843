"""Serializes the response to many creates, SendJobsResponse or BulkCreateJobsResponse, from its serialized jobs.

Most fields of a job are shared with other jobs. Building a message would parse and serialize those again for each.
"""

from collections.abc import Iterable

from raftsched.model.wire_format import with_length
from raftsched.v1 import job_pb2

# A serialized CreateJobResponse, or any other outcome.
Outcome = bytes | job_pb2.CreateOutcome

_OUTCOMES, _CREATED = job_pb2.SendJobsResponse.OUTCOMES_FIELD_NUMBER, job_pb2.CreateOutcome.CREATED_FIELD_NUMBER


def serialize_outcomes(outcomes: Iterable[Outcome]) -> bytes:
    parts = []
    for one in outcomes:
        outcome = with_length(_CREATED, one) if isinstance(one, bytes) else one.SerializeToString()
        parts.append(with_length(_OUTCOMES, outcome))
    return b"".join(parts)
