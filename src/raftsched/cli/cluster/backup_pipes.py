"""Lets `cluster backup` write to, and `restore` read from, a named pipe or a standard stream."""

import io
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Literal

import click

_STANDARD = Path("-")


def is_pipe(file: Path) -> bool:
    return file == _STANDARD or file.is_fifo()


@contextmanager
def opened_pipe(file: Path, mode: Literal["rb", "wb"]) -> Iterator[IO[bytes]]:
    """Opens the path, or a standard stream for "-". Raises UsageError for a terminal, and OSError."""
    if file != _STANDARD:
        with file.open(mode) as opened:
            yield opened
        return
    stream = sys.stdin if mode == "rb" else sys.stdout
    if stream.isatty():
        raise click.UsageError("a terminal would garble the backup: use a pipe, and leave out the -t of exec or run")
    yield stream.buffer
    stream.buffer.flush()


def tee(pieces: Iterator[bytes], send: Callable[[bytes], None]) -> IO[bytes]:
    """Wraps `pieces` in a readable file that also passes each piece to `send` as it is read, like tee(1)."""
    return io.BufferedReader(_TeeReader(pieces, send))


class _TeeReader(io.RawIOBase):
    def __init__(self, pieces: Iterator[bytes], send: Callable[[bytes], None]) -> None:
        self._pieces, self._send = filter(None, pieces), send
        self._piece = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._piece.readinto(buffer):
            return count
        piece = next(self._pieces, b"")
        self._send(piece)
        self._piece = io.BytesIO(piece)
        return self._piece.readinto(buffer)
