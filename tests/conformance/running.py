"""Runs the suite's program, and collects the lines that it prints."""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence

from tests.waiting import DEADLINE_S


class Program:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.lines: list[str] = []
        self._reader = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            self.lines.append(line.decode().strip())

    async def exit_code(self) -> int:
        """Waits until the program has exited and all its output has been read, and returns its exit code."""
        async with asyncio.timeout(DEADLINE_S):
            await self._reader
            return await self.process.wait()


@contextlib.asynccontextmanager
async def running(command: Sequence[str], nodes: Sequence[str], **variables: str) -> AsyncIterator[Program]:
    """Runs the program until the context exits. Its stderr goes to the test's, which pytest shows after a failure."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSCHED_")}
    environment |= {"RAFTSCHED_NODES": ", ".join(nodes), **variables}
    process = await asyncio.create_subprocess_exec(*command, env=environment, stdout=subprocess.PIPE)
    program = Program(process)
    try:
        yield program
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
        await program.exit_code()
        print(*program.lines[-20:], sep="\n", file=sys.stderr)


async def output(command: Sequence[str], nodes: Sequence[str], **variables: str) -> list[str]:
    """Runs a program to completion, and returns the lines that it printed."""
    async with running(command, nodes, **variables) as program:
        await program.exit_code()
        return program.lines
