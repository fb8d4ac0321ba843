"""`Client.output`, which reads an execution's output with long polls."""

from collections.abc import AsyncIterator

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import RaftschedError
from raftsched.client.messages.fields import build
from raftsched.client.transport import blocking
from raftsched.client.types.outputs import OutputPart
from raftsched.v1.execution_pb2 import GetOutputRequest, GetOutputResponse

# A node that hangs delays the output by this time and the timeout of one attempt.
_LONGEST_POLL_S = 5
# The pause after a long poll has failed.
_PAUSE_S = 0.5


class OutputCalls(ClientPart):
    """The `output` method of Client."""

    async def output(
        self, execution_id: int, *, follow: bool = False, attempt_token: int = 0, from_end: bool = False
    ) -> AsyncIterator[OutputPart]:
        """Yields what an execution's attempts have logged and printed so far, oldest first. Raises ExecutionNotFound.

        The output of a running attempt comes from its worker.

        Args:
            execution_id: The execution.
            follow: Also yields new output as it is written, through all retries, until the execution has ended.
            attempt_token: Reads only the attempt with this `Attempt.token`.
            from_end: Begins with the last 8 KiB of the newest attempt.
        """
        request = build(GetOutputRequest, execution_id=execution_id, attempt_token=attempt_token, from_end=from_end)
        request.read.linearizable = True
        remarked, last = (0, ""), None
        while True:
            response = await self._poll_output(request, follow)
            token = response.attempt_token
            remark = response.remark if (token, response.remark) != remarked else ""
            remarked = token, response.remark
            if response.text or response.omitted_bytes or remark:
                yield OutputPart(
                    attempt=response.attempt,
                    attempt_token=token,
                    omitted_bytes=response.omitted_bytes,
                    text=response.text,
                    remark=remark,
                )
            if not follow and response.is_running:
                # A handler may write faster than this reads, so the output ends where it did at the first look.
                last = last or (token, response.size)
            has_caught_up = last is not None and (token, response.offset + len(response.text.encode())) >= last
            if response.is_finished or has_caught_up or (not follow and response.cursor == request.cursor):
                return
            request.cursor, request.read.linearizable = response.cursor, False

    async def _poll_output(self, request: GetOutputRequest, follow: bool) -> GetOutputResponse:
        request.read.min_index = self._index
        if follow:
            request.wait.FromSeconds(_LONGEST_POLL_S)
            try:
                response = await self._pool.long_poll(
                    lambda stubs: stubs.executions.GetOutput, request, _LONGEST_POLL_S
                )
            except RaftschedError as error:
                # The call below fails over to another node or a new token, or raises the error again.
                if error.retryable:
                    await blocking.sleep(_PAUSE_S)
                request.wait.FromMilliseconds(1)
            else:
                self._index = max(self._index, response.index)
                return response
        return await self._call(lambda stubs: stubs.executions.GetOutput, request)
