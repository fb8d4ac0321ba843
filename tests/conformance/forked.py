"""Gives a forked Python program (tests/cluster/forks.py) the interface of an asyncio subprocess."""

import asyncio
import os
import signal
from collections.abc import Mapping, Sequence

from tests.cluster.forks import Fork
from tests.cluster.processes import ROOT
from tests.waiting import eventually


class ForkedProcess:
    """Has the part of `asyncio.subprocess.Process` that the suite uses."""

    def __init__(self, fork: Fork, stdin: asyncio.WriteTransport, stdout: asyncio.StreamReader) -> None:
        self._fork = fork
        self.pid, self.stdin, self.stdout = fork.pid, stdin, stdout

    @classmethod
    async def start(
        cls, command: Sequence[str], environment: Mapping[str, str], log: str, limit_bytes: int
    ) -> "ForkedProcess":
        (its_input, stdin), (stdout, its_output) = os.pipe(), os.pipe()
        try:
            pipes = [f"/proc/{os.getpid()}/fd/{descriptor}" for descriptor in (its_input, its_output)]
            fork = Fork("", command, ROOT, environment, (*pipes, log))
        finally:
            os.close(its_input)
            os.close(its_output)
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(limit_bytes)
        writer, _ = await loop.connect_write_pipe(asyncio.Protocol, os.fdopen(stdin, "wb"))
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(stdout, "rb"))
        return cls(fork, writer, reader)

    @property
    def returncode(self) -> int | None:
        return self._fork.poll()

    def send_signal(self, number: int) -> None:
        os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    async def wait(self) -> int:
        await eventually(lambda: self.returncode is not None, "the program has exited")
        self.stdin.close()
        assert self._fork.returncode is not None
        return self._fork.returncode
