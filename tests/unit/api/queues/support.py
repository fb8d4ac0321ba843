"""Connects the loop that records timings to a test node."""

from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1.command_pb2 import Command
from raftsched.node.timings_loop import TimingsLoop
from tests.unit.api.support import LocalCore


def timings_loop(core: LocalCore) -> TimingsLoop:
    def submit(command: Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert ops > 0 < timeout_s
        on_result(core.apply(command))

    return TimingsLoop(core.machine, submit, first_batch=1)
