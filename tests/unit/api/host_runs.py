"""Plays the shell worker of a host."""

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.results import Leased, SessionOpened
from raftsched.v1 import worker_pb2
from tests.unit.api.harness import Harness


def connect(harness: Harness, host: str) -> int:
    opened = harness.core.apply(Command(open_session={"worker": host, "queues": [host], "ttl_ms": 86_400_000}))
    assert isinstance(opened, SessionOpened)
    return opened.session


def run(harness: Harness, session: int, host: str, errors: dict[int, str], warnings: dict[int, str]) -> None:
    """Runs the host's due jobs. Those in `errors` fail, and the others succeed with their warnings."""
    leased = harness.core.apply(Command(lease={"session": session, "queues": [host], "limit": 100}))
    assert isinstance(leased, Leased)
    for execution, job in zip(leased.executions, leased.jobs, strict=True):
        if job in errors:
            failure = command_pb2.FailedExecution(token=leased.token, execution=execution, error=errors[job])
            harness.core.apply(Command(fail={"failures": [failure]}))
        else:
            note = worker_pb2.Note(token=leased.token, execution_id=execution, warning=warnings[job])
            harness.core.apply(Command(keep_notes={"notes": [note]}))
            block = {
                "token": leased.token,
                "executions": execution.to_bytes(8),
                "started_ms": bytes(8),
                "ended_ms": bytes(8),
            }
            harness.core.apply(Command(ack={"blocks": [block]}))
