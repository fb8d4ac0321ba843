"""Runs the suite's program, and collects the lines that it prints."""

import asyncio
import contextlib
import json
import os
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from subprocess import PIPE

from tests.cluster.forks import can_fork
from tests.conformance.forked import ForkedProcess
from tests.waiting import DEADLINE_S, eventually

_MAX_LINE_BYTES = 1 << 20


class Program:
    def __init__(self, process: asyncio.subprocess.Process | ForkedProcess, log: Path) -> None:
        self._log = log
        self.process = process
        self.lines: list[str] = []
        self.on_line: Callable[[str], object] = lambda _line: None
        self._reader = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self.process.stdout is not None
        async for line in self.process.stdout:
            self.lines.append(line.decode().strip())
            self.on_line(self.lines[-1])

    def log(self) -> str:
        """Returns what the program has written to stderr. It can be read until `running` ends."""
        return self._log.read_text(errors="replace")

    async def call(self, order: dict[str, object]) -> str:
        """Sends one line to the command `calls`, and returns the line that it prints."""
        assert self.process.stdin is not None
        before = len(self.lines)
        self.process.stdin.write(json.dumps(order).encode() + b"\n")
        await eventually(lambda: len(self.lines) > before or self._reader.done(), "the call's outcome")
        assert len(self.lines) > before, "the program has exited"
        return self.lines[before]

    async def send(self) -> str:
        """Has the command `calls` create any job, and returns the job's id or the error."""
        return await self.call({"send": "echo", "queue": "conformance", "kind": "text", "value": "hi"})

    async def exit_code(self) -> int:
        """Waits until the program has exited and all its output has been read, and returns its exit code."""
        async with asyncio.timeout(DEADLINE_S):
            await self._reader
            return await self.process.wait()


@contextlib.asynccontextmanager
async def running(command: Sequence[str], nodes: Sequence[str], **variables: str) -> AsyncIterator[Program]:
    """Runs the program until the context exits. Then copies its log to stderr, which pytest shows after a failure."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSCHED_")}
    # Node.js would parse these certificates at every start, and the programs connect only to the tests' nodes.
    environment.pop("NODE_EXTRA_CA_CERTS", None)
    environment |= {"RAFTSCHED_NODES": ", ".join(nodes), **variables}
    with tempfile.NamedTemporaryFile() as log:
        process: asyncio.subprocess.Process | ForkedProcess
        if can_fork(command, variables):
            process = await ForkedProcess.start(command, environment, log.name, _MAX_LINE_BYTES)
        else:
            process = await asyncio.create_subprocess_exec(
                *command, env=environment, stdin=PIPE, stdout=PIPE, stderr=log, limit=_MAX_LINE_BYTES
            )
        program = Program(process, Path(log.name))
        try:
            yield program
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
            await program.exit_code()
            print(program.log(), *program.lines[-20:], sep="\n", file=sys.stderr)


async def output(command: Sequence[str], nodes: Sequence[str], **variables: str) -> list[str]:
    """Runs a program to completion, and returns the lines that it printed."""
    async with running(command, nodes, **variables) as program:
        await program.exit_code()
        return program.lines
