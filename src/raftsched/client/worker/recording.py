"""A worker that keeps a record of its session (session_records.py), and ends the sessions of dead ones on its host."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from pathlib import Path

import grpc.aio

from raftsched.client.errors import InvalidField
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.channels import open_channel
from raftsched.client.transport.tls import chosen_credentials
from raftsched.client.transport.token import TokenSource
from raftsched.client.worker.app import App
from raftsched.client.worker.session_records import Record, SessionRecords
from raftsched.v1 import worker_pb2, worker_pb2_grpc

logger = logging.getLogger(__name__)

_CHECK_INTERVAL_S = 1.0
_GOODBYE_TIMEOUT_S = 5.0


class RecordingWorker(App):
    """Set `state_directory` before it serves. Its handlers must await `update_record` before they start a process.

    Invariant: a record is then never abandoned while a process of its session runs.
    """

    # None if the worker keeps no records.
    state_directory: Path | None = None
    # The Hello of the latest session, the records of its scope, and its own record. Only `update_record` changes them.
    # `_record` is None if the directory is not writable.
    _hello = worker_pb2.Hello()
    _records: SessionRecords | None = None
    _record: Record | None = None
    _updating: asyncio.Lock
    _problem = ""

    def _kind(self) -> Sequence[str]:
        """Returns what the workers that end each other's sessions have in common."""
        raise NotImplementedError

    def _record_session(self, records: SessionRecords, session: int) -> Record | None:
        """Returns the record of a new session, or warns and returns None. It runs in a thread."""
        raise NotImplementedError

    async def _serve(self, signals: bool) -> None:
        self._updating = asyncio.Lock()
        checking = asyncio.create_task(self._keep_ending_abandoned_sessions())
        try:
            await super()._serve(signals)
        finally:
            checking.cancel()
            session = self._link.session if self._link else None
            if self._record is not None and session is not None and session.all_reported:
                with contextlib.suppress(OSError):
                    self._record.remove()

    async def update_record(self) -> None:
        """Records the current session, unless that is done. A cancelled caller leaves no half of a record."""
        assert self._link is not None
        session, known = self._link.session, (self._hello.session, self._hello.cluster_id)
        if session is not None and (session.id, session.welcome.cluster_id) != known:
            await asyncio.shield(self._update_record())

    async def _update_record(self) -> None:
        async with self._updating:
            assert self._link is not None
            hello = self._link.hello()
            if not hello.session or (hello.session, hello.cluster_id) == (self._hello.session, self._hello.cluster_id):
                return
            self._records = None
            if self.state_directory is not None:
                records = SessionRecords(self.state_directory, hello.cluster_id, self.addresses, self._kind())
                self._record = await asyncio.to_thread(self._record_session, records, hello.session)
                self._records = records
            self._hello = hello

    async def _keep_ending_abandoned_sessions(self) -> None:
        assert self._link is not None
        while True:
            await self._link.wait_for_session()
            await self.update_record()
            try:
                await self._end_abandoned_sessions()
            except (OSError, InvalidField) as error:
                if self._record is not None and str(error) != self._problem:
                    logger.warning("cannot end the session of a dead worker yet: %s", error)
                self._problem = str(error)
            await asyncio.sleep(_CHECK_INTERVAL_S)

    async def _end_abandoned_sessions(self) -> None:
        while self._records is not None and (record := await asyncio.to_thread(self._records.take_abandoned)):
            try:
                # A cluster that has started again with empty disks may have given the same id to this worker.
                if record.session not in (0, self._hello.session):
                    await self._end_session(record.session)
                await asyncio.to_thread(record.remove)
            finally:
                record.unlock()

    async def _end_session(self, session: int) -> None:
        """Returns once a node says that the session does not exist. Raises ConnectionError otherwise."""
        own = self._hello
        hello = worker_pb2.Hello(
            worker=own.worker, session=session, cluster_id=own.cluster_id, queues=own.queues, handlers=own.handlers
        )
        for address in self.addresses:
            with contextlib.suppress(grpc.aio.AioRpcError):
                # A Goodbye has no response, so a second Hello checks its effect.
                if await self._say_goodbye(address, hello):
                    return
                if await self._say_goodbye(address, hello):
                    logger.warning("ended session %d, whose worker on this host has died", session)
                    return
        raise ConnectionError("no node has confirmed it")

    async def _say_goodbye(self, address: str, hello: worker_pb2.Hello) -> bool:
        """Joins a session and ends it. Returns whether the session had ended before."""
        metadata = (*caller_metadata(None), *TokenSource(self.token).metadata())
        async with open_channel(address, chosen_credentials(self.credentials)) as channel:
            messages = [worker_pb2.WorkerMessage(hello=hello), worker_pb2.WorkerMessage(goodbye=worker_pb2.Goodbye())]
            stub = worker_pb2_grpc.WorkerServiceStub(channel)
            call = stub.Connect(iter(messages), metadata=metadata, timeout=_GOODBYE_TIMEOUT_S)
            return any([response.HasField("session_lost") async for response in call])
