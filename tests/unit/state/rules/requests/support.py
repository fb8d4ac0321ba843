"""Gives a command a request id."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from tests.unit.state.support.machines import wrapped


def once(operation: Any, key: str = "k", about: str = "job/1", asks: bytes = b"a" * 16) -> command_pb2.Command:
    command = wrapped(operation)
    command.once.CopyFrom(command_pb2.Once(about=about, key=key, fingerprint=asks))
    return command
