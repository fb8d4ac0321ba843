"""A worker's leases: blocks of executions leased in one step, each under one fencing token."""

import logging
from collections.abc import Callable, Sequence
from typing import Protocol

from raftsched.client.dedup import HandlerCalls
from raftsched.client.messages.failure_reports import Report
from raftsched.client.messages.lease_block import Block
from raftsched.client.worker.handlers import Handler
from raftsched.v1 import worker_pb2

logger = logging.getLogger(__name__)


class ResultSink(Protocol):
    """Takes the results of a block's executions. The session's outbox does that."""

    def succeeded(
        self, block: "HeldBlock", execution_id: int, started_ms: int, ended_ms: int, result: bytes = b""
    ) -> None: ...

    def failed(self, block: "HeldBlock", execution_id: int, started_ms: int, ended_ms: int, report: Report) -> None: ...

    def watch(self, block: "HeldBlock", execution_id: int, on_dead_letter: Callable[[], None]) -> None: ...

    def noted(self, note: worker_pb2.Note, *, precedes_failure: bool) -> None: ...

    @property
    def is_backed_up(self) -> bool: ...


class HeldBlock(Block):
    """A block this worker holds: its executions begin in order, and end in any."""

    def __init__(
        self,
        batch: worker_pb2.LeaseBatch,
        *,
        handlers: Sequence[Handler],
        outbox: ResultSink,
        received_ms: int,
        received_s: float,
        calls: HandlerCalls | None = None,
    ) -> None:
        super().__init__(batch, received_ms=received_ms)
        # handlers[i] runs the executions of batch.kinds[i].
        self.handlers = handlers
        self.outbox = outbox
        self.calls = calls
        # By the monotonic clock.
        self.received_s = received_s
        # The first execution that has not begun.
        self.next = 0
        # Indexes of executions that will not begin.
        self.dropped: set[int] = set()
        # Executions whose result the cluster has not confirmed, and that were not given back or lost.
        self.unsettled = self.count
        # Completed since the last Ack.
        self.done_ids: list[int] = []
        self.done_started_ms: list[int] = []
        self.done_ended_ms: list[int] = []
        # Empty while no handler has returned anything.
        self.done_results: list[bytes] = []

    def unbegun(self) -> list[int]:
        """Indexes of the executions that wait for a handler slot."""
        return [index for index in range(self.next, self.count) if index not in self.dropped]

    def send_note(self, index: int, note: worker_pb2.Note | None, *, precedes_failure: bool = False) -> None:
        """Sends the note, if there is one, in the name of the execution at that index."""
        if note is not None:
            note.token, note.execution_id = self.token, self.ids[index]
            self.outbox.noted(note, precedes_failure=precedes_failure)


class LeaseBook:
    """The blocks of one session that are not settled yet."""

    def __init__(self) -> None:
        # A lease may come in several messages.
        self._blocks: dict[int, list[HeldBlock]] = {}

    def tokens(self) -> list[int]:
        """The tokens that a heartbeat lists as held."""
        return list(self._blocks)

    def ids_under(self, token: int) -> set[int]:
        """Executions that are held under that token already."""
        return {execution_id for block in self._blocks.get(token, ()) for execution_id in block.ids}

    def add(self, block: HeldBlock) -> None:
        if logger.isEnabledFor(logging.DEBUG):
            jobs = list(block.batch.job_ids)
            logger.debug("leased", extra={"token": block.token, "executions": list(block.ids), "jobs": jobs})
        self._blocks.setdefault(block.token, []).append(block)

    def find(self, token: int, execution_id: int) -> tuple[HeldBlock, int] | None:
        """The block that holds the execution under that token, and its index there."""
        for block in self._blocks.get(token, ()):
            if execution_id in block.ids:
                return block, block.ids.index(execution_id)
        return None

    def settle(self, block: HeldBlock, count: int) -> None:
        """`count` executions of the block need no answer any more. A block without any is not held any more."""
        block.unsettled -= count
        if block.unsettled <= 0:
            blocks = self._blocks.get(block.token, [])
            if block in blocks:
                blocks.remove(block)
            if not blocks:
                self._blocks.pop(block.token, None)


# (block, indexes in it) of executions that are given back.
Released = list[tuple[HeldBlock, list[int]]]
# A node ends the stream of who names more than 10,000 in a message.
_RELEASED_AT_ONCE = 5_000


def release_messages(released: Released) -> list[worker_pb2.WorkerMessage]:
    """Give executions back unrun."""
    messages: list[worker_pb2.WorkerMessage] = []
    room = 0
    for block, indexes in released:
        ids = [block.ids[index] for index in indexes]
        while ids:
            if not room:
                messages.append(worker_pb2.WorkerMessage())
                room = _RELEASED_AT_ONCE
            messages[-1].release.leases.add(token=block.token, execution_ids=ids[:room])
            ids, room = ids[room:], max(0, room - len(ids))
    return messages
