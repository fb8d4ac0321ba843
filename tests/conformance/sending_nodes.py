"""Fake servers for the scenarios of sending: a node with SendJobs, and a proxy that responds with anything but gRPC."""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import AsyncIterator
from typing import Any, Literal, NamedTuple

import h2.config
import h2.connection
import h2.events
import h2.exceptions
from google.rpc import status_pb2
from grpc import StatusCode
from grpc_status import rpc_status

from raftsched.v1 import job_pb2
from tests.unit.client.scripted_jobs import JobsNode


class Arrival(NamedTuple):
    """One attempt of a create. Streams are numbered from 1, and 0 stands for CreateJob."""

    stream: int
    request_id: str
    connection: str
    authorization: str
    at_s: float


class SendsNode(JobsNode):
    def __init__(self, streaming: Literal["works", "unimplemented", "buffered"] = "works") -> None:
        super().__init__()
        self._streaming = streaming
        self.streams = 0
        self.arrivals: list[Arrival] = []
        # Each create consumes one: its own error, or the status with which its stream ends.
        self.failures: deque[job_pb2.CreateError | StatusCode] = deque()

    def _note(self, stream: int, request: job_pb2.CreateJobRequest, context: Any) -> None:
        authorization = dict(context.invocation_metadata()).get("authorization", "")
        self.arrivals.append(Arrival(stream, request.request_id, context.peer(), authorization, time.monotonic()))

    async def CreateJob(self, request: job_pb2.CreateJobRequest, context: Any) -> job_pb2.CreateJobResponse:
        self._note(0, request, context)
        if self.failures and isinstance(error := self.failures.popleft(), job_pb2.CreateError):
            status = status_pb2.Status.FromString(error.SerializeToString())
            await context.abort_with_status(rpc_status.to_status(status))
        return self._created(request)

    async def SendJobs(self, messages: Any, context: Any) -> AsyncIterator[job_pb2.SendJobsResponse]:
        stream = self.streams = self.streams + 1
        if self._streaming == "unimplemented":
            await context.abort(StatusCode.UNIMPLEMENTED, "Method not found!")
        if self._streaming == "buffered":
            await asyncio.Event().wait()
        await context.send_initial_metadata(())
        async for message in messages:
            (send,) = message.sends
            self._note(stream, send.request, context)
            failure = self.failures.popleft() if self.failures else None
            if isinstance(failure, StatusCode):
                context.set_code(failure)
                return
            created = None if failure else self._created(send.request)
            yield job_pb2.SendJobsResponse(outcomes=[job_pb2.CreateOutcome(created=created, error=failure)])


@contextlib.asynccontextmanager
async def responding_with(status: int, content_type: str, body: bytes) -> AsyncIterator[str]:
    """Yields the address of an HTTP/2 server that gives this response to each request, without trailers."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        connection.initiate_connection()
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, h2.exceptions.ProtocolError):
            while data := await reader.read(1 << 16):
                for event in connection.receive_data(data):
                    if isinstance(event, h2.events.DataReceived) and event.data:
                        headers = [(":status", str(status)), ("content-type", content_type)]
                        connection.send_headers(event.stream_id, headers)
                        connection.send_data(event.stream_id, body, end_stream=True)
                writer.write(connection.data_to_send())

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
