"""The worker of `raftsched worker --shell`. It also ends the sessions of dead shell workers on its host."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from pathlib import Path

import grpc.aio

from raftsched.cli.worker.env_files import EnvFiles
from raftsched.cli.worker.session_records import Record, SessionRecords
from raftsched.cli.worker.shell_handler import run_shell
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import Context, InvalidField, Worker
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.channels import open_channel
from raftsched.client.transport.tls import chosen_credentials
from raftsched.client.transport.token import TokenSource
from raftsched.v1 import worker_pb2, worker_pb2_grpc

log = logging.getLogger("raftsched.cli.shell_worker")

# Each shell command is a process, so the default concurrency is much lower than for coroutines.
_CONCURRENCY = 10
_CHECK_INTERVAL_S = 1.0
_GOODBYE_TIMEOUT_S = 5.0


class ShellWorker(Worker):
    """A worker with the handler `shell.run`. It keeps its session's record in `state_directory`.

    Invariant: a command starts only after `_update_record` has seen its session. So a record is never abandoned while
    a command of its session runs.
    """

    def __init__(self, addresses: Sequence[str], env_files: EnvFiles, state_directory: Path) -> None:
        super().__init__(addresses, concurrency=_CONCURRENCY)
        self._env_files = env_files
        self._state_directory = state_directory
        # The Hello of the latest session, the records of its scope, and its own record. Only `_update_record` changes
        # them. `_record` is None if the directory is not writable.
        self._hello = worker_pb2.Hello()
        self._records: SessionRecords | None = None
        self._record: Record | None = None
        self._updating = asyncio.Lock()
        self._problem = ""
        self.handler(SHELL_HANDLER)(self._run_shell)

    async def _run_shell(self, context: Context, payload: bytes) -> bytes:
        files = self._env_files
        variables = await asyncio.to_thread(files.read) if files.paths else files.read()
        # The update is shielded, so that a cancelled run cannot leave the session with half a record.
        await asyncio.shield(self._update_record())
        return await run_shell(context, payload, variables, self._record.descriptor if self._record else None)

    async def _serve(self, signals: bool) -> None:
        # This logs the warnings about the files at the start.
        self._env_files.read()
        checking = asyncio.create_task(self._keep_ending_abandoned_sessions())
        try:
            await super()._serve(signals)
        finally:
            checking.cancel()
            session = self._link.session if self._link else None
            if self._record is not None and session is not None and session.all_reported:
                with contextlib.suppress(OSError):
                    self._record.remove()

    async def _update_record(self) -> None:
        async with self._updating:
            assert self._link is not None
            hello = self._link.hello()
            if not hello.session or (hello.session, hello.cluster_id) == (self._hello.session, self._hello.cluster_id):
                return
            if self._record is not None:
                self._record.unlock()
            self._hello, self._record = hello, None
            self._records = SessionRecords(self._state_directory, hello.cluster_id, self.addresses, hello.queues)
            try:
                self._record = await asyncio.to_thread(self._records.create, hello.session)
            except OSError as error:
                log.warning(
                    "cannot record the session: if this worker dies, its at-most-once runs block their jobs for their"
                    " grace time; give a writable --state-dir",
                    extra={"folder": str(self._state_directory), "why": error.strerror},
                )

    async def _keep_ending_abandoned_sessions(self) -> None:
        assert self._link is not None
        while True:
            await self._link.wait_for_session()
            await self._update_record()
            try:
                await self._end_abandoned_sessions()
            except (OSError, InvalidField) as error:
                if self._record is not None and str(error) != self._problem:
                    log.warning("cannot end the session of a dead worker yet: %s", error)
                self._problem = str(error)
            await asyncio.sleep(_CHECK_INTERVAL_S)

    async def _end_abandoned_sessions(self) -> None:
        while self._records is not None and (record := await asyncio.to_thread(self._records.take_abandoned)):
            try:
                # A cluster that has started again with empty disks may have given the same id to this worker.
                if record.session != self._hello.session:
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
                    log.warning("ended session %d, whose worker on this host has died", session)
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
