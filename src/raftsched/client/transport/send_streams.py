"""Makes one attempt at single creates: on a SendJobs stream that stays open, or else with a unary call.

The connections keep the streams (`Channel.exchange`). Some proxies need the unary calls.
"""

import copy
import math
from collections.abc import Sequence

from google.rpc import code_pb2

from raftsched.client.errors import RaftschedError, Unavailable, from_refusal
from raftsched.client.transport import blocking, stand_in
from raftsched.client.transport.network import NO_RESPONSE_HEADERS, incomplete_response, was_never_sent
from raftsched.client.transport.stubs import Metadata, Stubs
from raftsched.v1 import job_pb2

RETRY_AFTER = "retry_after_ms"
_SEND_PATH = "/raftsched.v1.JobService/SendJobs"
_TRACE_HEADERS = ("traceparent", "tracestate")
# The limits of a message and of its `timeout_ms`. A larger message would hold up its stream.
_MAX_BYTES = 1_040_000
_MAX_TIMEOUT_MS = 2**32 - 1
# If a stream has responded this recently, the failure of another one is not the fault of a proxy.
_PROVEN_S = 10.0
# How long creates use unary calls after each consecutive failure. The first period is short, because a hung node behind
# a proxy looks the same as a proxy that cannot stream.
_UNARY_PERIODS_S = (5.0, 60.0, 300.0)


def retry_after_s(error: RaftschedError) -> float:
    """Returns the pause for which an overloaded node has asked, or 0."""
    text = error.metadata.get(RETRY_AFTER, "")
    return int(text) / 1000 if text.isdecimal() else 0.0


class StreamSupport:
    """Whether streams work at one address, and whether creates pause there.

    Threads share it without a lock; a race changes one period's length.
    """

    def __init__(self) -> None:
        # When a stream last responded, how many unary periods have begun since, and when the latest one ends.
        self._responded_s = -math.inf
        self._periods = 0
        self._unary_until_s = 0.0
        # The end of the latest pause, and the refusal that asked for it.
        self._pause: tuple[float, RaftschedError] | None = None

    async def send(
        self, stubs: Stubs, request: job_pb2.SendJobsRequest, timeout_s: float, metadata: Metadata
    ) -> Sequence[job_pb2.CreateOutcome]:
        """Returns the outcome of each send, or raises an error that concerns them all."""
        if (pause := self._pause) and (left_ms := int((pause[0] - blocking.now_s()) * 1000)) > 0:
            refusal = copy.copy(pause[1])
            refusal.metadata = {**refusal.metadata, RETRY_AFTER: str(left_ms)}
            raise refusal
        try:
            outcomes = await self._send(stubs, request, timeout_s, metadata)
        except RaftschedError as error:
            self._pause_for(error)
            raise
        # A node admits or refuses a message as a whole.
        if outcomes[-1].error.code == code_pb2.RESOURCE_EXHAUSTED:
            self._pause_for(from_refusal(outcomes[-1].error))
        return outcomes

    def _pause_for(self, error: RaftschedError) -> None:
        if pause_s := retry_after_s(error):
            self._pause = blocking.now_s() + pause_s, copy.copy(error)

    async def _send(
        self, stubs: Stubs, request: job_pb2.SendJobsRequest, timeout_s: float, metadata: Metadata
    ) -> Sequence[job_pb2.CreateOutcome]:
        began_s = blocking.now_s()
        metadata = tuple([header for header in metadata if header[0] not in _TRACE_HEADERS])
        # A stream would save an in-process test cluster nothing, and leave tasks on the test's event loop.
        if began_s >= self._unary_until_s and stand_in.current is None and request.ByteSize() <= _MAX_BYTES:
            request.timeout_ms = max(1, round(min(timeout_s * 1000, _MAX_TIMEOUT_MS)))
            try:
                response = await stubs.channel.exchange(
                    _SEND_PATH, request, job_pb2.SendJobsResponse, timeout_s, metadata
                )
            except RaftschedError as error:
                if not _may_lack_streams(error):
                    raise
                self._failed(error)
                if error.retryable:
                    raise
            else:
                if response is not None:
                    self._responded_s, self._periods, self._unary_until_s = blocking.now_s(), 0, 0.0
                    if len(response.outcomes) != len(request.sends):
                        raise incomplete_response("it lacks the outcome of a send")
                    return response.outcomes
        return await _send_unary(stubs, request.sends, max(began_s + timeout_s - blocking.now_s(), 0.001), metadata)

    def _failed(self, error: RaftschedError) -> None:
        now_s = blocking.now_s()
        is_proven = now_s < self._responded_s + _PROVEN_S and error.status_code != code_pb2.UNIMPLEMENTED
        if not is_proven and now_s >= self._unary_until_s:
            self._unary_until_s = now_s + _UNARY_PERIODS_S[min(self._periods, len(_UNARY_PERIODS_S) - 1)]
            self._periods += 1


def _may_lack_streams(error: RaftschedError) -> bool:
    """Whether a unary call might avoid the error of a stream. That is not so if a node has given a reason."""
    if error.status_code == code_pb2.UNIMPLEMENTED or error.message == NO_RESPONSE_HEADERS:
        return True
    is_bare = type(error) in (RaftschedError, Unavailable) and error.reason in code_pb2.Code.keys()  # noqa: SIM118
    return is_bare and not was_never_sent(error)


async def _send_unary(
    stubs: Stubs, sends: Sequence[job_pb2.Send], timeout_s: float, metadata: Metadata
) -> Sequence[job_pb2.CreateOutcome]:
    trace, *others = {(send.traceparent, send.tracestate) for send in sends}
    has_changes = any(send.HasField("change_schedules") for send in sends)
    if others or (has_changes and len(sends) > 1):
        # As after any refusal of a whole message, each request is then sent by itself.
        raise RaftschedError("no unary call can carry these sends together")
    if has_changes:
        changed = await stubs.jobs.ChangeSchedules(sends[0].change_schedules, timeout=timeout_s, metadata=metadata)
        return [job_pb2.CreateOutcome(changed_schedules=changed)]
    metadata += tuple(header for header in zip(_TRACE_HEADERS, trace, strict=True) if header[1])
    if len(sends) == 1:
        created = await stubs.jobs.CreateJob(sends[0].request, timeout=timeout_s, metadata=metadata)
        return [job_pb2.CreateOutcome(created=created)]
    request = job_pb2.BulkCreateJobsRequest(requests=[send.request for send in sends])
    return (await stubs.jobs.BulkCreateJobs(request, timeout=timeout_s, metadata=metadata)).outcomes
