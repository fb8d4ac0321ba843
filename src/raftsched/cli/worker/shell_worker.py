"""The worker of `raftsched worker --shell`. It also ends the sessions of dead shell workers on its host."""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path

from raftsched.cli.worker.env_files import EnvFiles
from raftsched.cli.worker.shell_handler import run_shell
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import Context
from raftsched.client.worker.recording import RecordingWorker
from raftsched.client.worker.session_records import Record, SessionRecords

log = logging.getLogger("raftsched.cli.shell_worker")

# Each shell command is a process, so the default concurrency is much lower than for coroutines.
_CONCURRENCY = 10
# A mistake in an environment file is noticed within this time, and not only when the next command runs.
_CHECK_FILES_EVERY_S = 2.0


class ShellWorker(RecordingWorker):
    """A worker with the handler `shell.run`. It keeps its session's record in `state_directory`."""

    def __init__(self, addresses: Sequence[str], env_files: EnvFiles, state_directory: Path) -> None:
        super().__init__(addresses, concurrency=_CONCURRENCY)
        self._env_files = env_files
        self.state_directory = state_directory
        self.handler(SHELL_HANDLER)(self._run_shell)

    async def _run_shell(self, context: Context, payload: bytes) -> bytes:
        await self.update_record()
        return await run_shell(context, payload, self._env_files, self._record.descriptor if self._record else None)

    async def _serve(self, signals: bool) -> None:
        checking = asyncio.create_task(self._keep_checking_files())
        try:
            await super()._serve(signals)
        finally:
            checking.cancel()

    async def _keep_checking_files(self) -> None:
        while True:
            problems = await asyncio.to_thread(self._env_files.check)
            if self._link is not None:
                # A path need not be valid UTF-8.
                self._link.warning = " | ".join(problems).encode(errors="replace").decode()
            await asyncio.sleep(_CHECK_FILES_EVERY_S)

    def _kind(self) -> Sequence[str]:
        return self.queues

    def _record_session(self, records: SessionRecords, session: int) -> Record | None:
        earlier, self._record = self._record, None
        if earlier is not None:
            earlier.unlock()
        try:
            return records.create(session)
        except OSError as error:
            log.warning(
                "cannot record the session: if this worker dies, its at-most-once runs block their jobs for their"
                " grace time; give a writable --state-dir",
                extra={"folder": str(self.state_directory), "why": error.strerror},
            )
            return None
