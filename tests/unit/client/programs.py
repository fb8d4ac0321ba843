"""Runs a user's program as a process of its own, for behaviour that depends on signals, streams or interpreter exit."""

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
    folder: Path

    @property
    def out(self) -> str:
        return (self.folder / "out").read_text()

    @property
    def err(self) -> str:
        return (self.folder / "err").read_text()

    async def exit_code(self) -> int:
        return await asyncio.wait_for(self.process.wait(), DEADLINE_S)


@contextlib.asynccontextmanager
async def program(
    folder: Path, addresses: Sequence[str], source: str, command: Sequence[str] = SCRIPT
) -> AsyncIterator[Program]:
    """Saves `source` as shop.py and starts `command` beside it. Its process group is killed at the end."""
    (folder / "shop.py").write_text(textwrap.dedent(source))
    env = {**os.environ, "RAFTSCHED_NODES": ",".join(addresses), "PYTHONUNBUFFERED": ""}
    with (folder / "out").open("w") as out, (folder / "err").open("w") as err:
        process = await asyncio.create_subprocess_exec(
            *command, cwd=folder, env=env, stdout=out, stderr=err, start_new_session=True
        )
    started = Program(process, folder)
    try:
        yield started
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        # pytest shows this when the test fails.
        print(started.out, started.err)
