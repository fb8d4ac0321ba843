"""Runs a user's program as a subprocess, for behaviour that depends on signals, streams or interpreter exit."""

import asyncio
import contextlib
import os
import signal
import sys
import textwrap
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.waiting import DEADLINE_S

SCRIPT = (sys.executable, "shop.py")
WORKER_COMMAND = (sys.executable, "-m", "raftsched.cli.main", "worker", "shop:app")


@dataclass
class Program:
    process: asyncio.subprocess.Process
    directory: Path

    @property
    def out(self) -> str:
        return (self.directory / "out").read_text()

    @property
    def err(self) -> str:
        return (self.directory / "err").read_text()

    async def exit_code(self) -> int:
        return await asyncio.wait_for(self.process.wait(), DEADLINE_S)


@contextlib.asynccontextmanager
async def program(
    directory: Path, addresses: Sequence[str], source: str, command: Sequence[str] = SCRIPT
) -> AsyncIterator[Program]:
    """Saves `source` as shop.py and starts `command` in that directory. Kills its process group at the end."""
    (directory / "shop.py").write_text(textwrap.dedent(source))
    env = {**os.environ, "RAFTSCHED_NODES": ",".join(addresses), "PYTHONUNBUFFERED": ""}
    with (directory / "out").open("w") as out, (directory / "err").open("w") as err:
        process = await asyncio.create_subprocess_exec(
            *command, cwd=directory, env=env, stdout=out, stderr=err, start_new_session=True
        )
    started = Program(process, directory)
    try:
        yield started
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        # pytest shows this when the test fails.
        print(started.out, started.err)
