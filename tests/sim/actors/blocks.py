"""Makes workers lease and report many executions together.

Executions with consecutive ids then succeed, fail and retry as blocks, which exercises the state machine's batch paths.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from raftsched.dispatch import fire_ahead, fire_loop
from raftsched.state.scheduler import lanes
from raftsched.v1 import execution_pb2, worker_pb2
from tests.sim.actors import handlers, worker
from tests.sim.actors.worker_state import Result, report_message
from tests.sim.world.timeline import MILLISECOND_US

MOST_BLOCKS = 10
BLOCK_EVERY_S = 4.0
BLOCK = (12, 40)
# The size at which a lane (a subqueue of ready executions) is full. It is below the smallest burst, and above the limit
# of one Fire command, so that a single Fire does not fill a lane.
_FULL = 16


def _joined_report(batch: list[Result], sequence: int) -> worker_pb2.WorkerMessage:
    """Like `report_message`, but merges the successes under each fencing token into one block."""
    message = report_message(batch, sequence)
    by_token: dict[int, worker_pb2.Completed] = {}
    for one in message.ack.leases:
        one.results[:] = one.results[:] or [b""]
        one.result_encodings[:] = one.result_encodings[:] or [execution_pb2.RESULT_ENCODING_UNSPECIFIED]
        by_token.setdefault(one.token, worker_pb2.Completed()).MergeFrom(one)
    ack = worker_pb2.Ack(sequence=sequence, leases=by_token.values())
    return worker_pb2.WorkerMessage(ack=ack) if by_token else message


@contextmanager
def in_blocks() -> Iterator[None]:
    """Overrides the sizes of `small_backlogs` that would keep consecutive executions from sharing a stored row."""
    with (
        # Results are buffered for as long as a quick handler may run.
        mock.patch.multiple(worker, CONCURRENCY=60, GATHER_US=150 * MILLISECOND_US, report_message=_joined_report),
        mock.patch.object(handlers, "OWN_DELAY_SHARE", 0.03),
        mock.patch.multiple(fire_loop, FIRE_LIMIT=10, BURST_FIRE_LIMIT=14),
        mock.patch.multiple(fire_ahead, FULL=_FULL, CHUNK_ROWS=12),
        mock.patch.object(lanes, "FULL", _FULL),
    ):
        yield
