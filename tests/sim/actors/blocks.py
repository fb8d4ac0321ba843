"""Workers that hold many executions and report them together, so that neighbours succeed, fail and retry as blocks."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from raftsched.dispatch import fire_ahead, fire_loop
from raftsched.state.scheduler import lanes
from raftsched.v1 import worker_pb2
from tests.sim.actors import handlers, worker
from tests.sim.actors.worker_state import Result, report_message
from tests.sim.world.timeline import MILLISECOND_US

MOST_BLOCKS = 10
BLOCK_EVERY_S = 4.0
BLOCK = (12, 40)
# Below the smallest burst, and above one Fire, so that a fed lane is not full at once.
_FULL = 16


def _joined_report(batch: list[Result], sequence: int) -> worker_pb2.WorkerMessage:
    """The successes under each token form one block."""
    message = report_message(batch, sequence)
    by_token: dict[int, worker_pb2.Completed] = {}
    for one in message.ack.leases:
        one.results[:] = one.results[:] or [b""]
        by_token.setdefault(one.token, worker_pb2.Completed()).MergeFrom(one)
    ack = worker_pb2.Ack(sequence=sequence, leases=by_token.values())
    return worker_pb2.WorkerMessage(ack=ack) if by_token else message


@contextmanager
def in_blocks() -> Iterator[None]:
    """Overrides those sizes of `small_backlogs` that keep neighbours from sharing a row."""
    with (
        # Results gather for as long as a quick handler may run.
        mock.patch.multiple(worker, CONCURRENCY=60, GATHER_US=150 * MILLISECOND_US, report_message=_joined_report),
        mock.patch.object(handlers, "OWN_DELAY_SHARE", 0.03),
        mock.patch.multiple(fire_loop, FIRE_LIMIT=10, LIGHT_FIRE_LIMIT=14),
        mock.patch.multiple(fire_ahead, FULL=_FULL, CHUNK_ROWS=12),
        mock.patch.object(lanes, "FULL", _FULL),
    ):
        yield
