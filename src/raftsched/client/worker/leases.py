"""Tracks the leases that a worker holds.

The cluster leases executions in lease blocks: one `LeaseBatch` message under one fencing token. `Session` wraps each
message in a `HeldLeaseBlock`, and keeps it in a `LeaseTable` until all its executions are *resolved*: their results are
confirmed, or the worker has given them up. Heartbeats list the tokens in that table, and the cluster takes back any
lease that they omit.
"""

import logging
import math
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Protocol

from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.attempt.notes import Notes
from raftsched.client.context import Context
from raftsched.client.messages.failure_reports import PlainFailure, Report
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.tasks.limits import TaskLimits
from raftsched.client.worker.handlers import Handler
from raftsched.client.worker.stopping import StoppingHandlers
from raftsched.v1 import execution_pb2, worker_pb2

logger = logging.getLogger(__name__)


class ResultSink(Protocol):
    """Receives the results of a lease block's executions. `AckBuffer` implements it, and documents the methods."""

    stopping: StoppingHandlers
    unconfirmed_checkpoints: int

    def succeeded(
        self, block: "HeldLeaseBlock", execution_id: int, started_ms: int, ended_ms: int, result: bytes = b""
    ) -> None: ...

    def failed(
        self, block: "HeldLeaseBlock", execution_id: int, started_ms: int, ended_ms: int, report: Report
    ) -> None: ...

    def watch(self, block: "HeldLeaseBlock", execution_id: int, on_dead_letter: Callable[[], None]) -> None: ...

    def add_note(self, note: worker_pb2.Note, *, precedes_failure: bool) -> None: ...

    @property
    def is_backed_up(self) -> bool: ...

    @property
    def is_full(self) -> bool: ...


class LeaseOwner(Protocol):
    """The session of a lease block. `Session` implements it, and documents the methods."""

    has_own_starts: bool

    def stop_by_s(self, grace_ms: int, /) -> float: ...

    def lose_lease(self, block: "HeldLeaseBlock", index: int, /) -> None: ...


class HeldLeaseBlock(LeaseBlock):
    """A lease block of executions that this worker has leased. They start in order, and finish in any order.

    Executions are addressed by their index in the block. Only the event loop changes a block: `RunnerPool` advances
    `next`, the pool and `Session` add to `dropped`, `AckBuffer` fills and clears the `done_` columns, and `LeaseTable`
    lowers `unresolved`. The exception is `RunnerPool.drop_unstarted_off_loop`.

    Invariant: an execution starts at most once, and never after it was added to `dropped`.

    Invariant: `done_ids`, `done_started_ms` and `done_ended_ms` have the same length. `done_results` and
    `done_encodings` have that length too, or are both empty.
    """

    def __init__(
        self,
        batch: worker_pb2.LeaseBatch,
        *,
        handlers: Mapping[int, Handler],
        ack_buffer: ResultSink,
        session: LeaseOwner,
        received_ms: int,
        received_s: float,
        calls: HandlerCalls | None = None,
        settings: Mapping[int, worker_pb2.JobKind] | None = None,
    ) -> None:
        super().__init__(batch, received_ms=received_ms, settings=settings)
        # `handlers[i]` runs the executions whose job settings are `settings[i]`.
        self.handlers = handlers
        # By the same index, the limits of tasks that this worker must enforce. `settings` includes them.
        self.limits = {
            at: limits
            for at, handler in handlers.items()
            if handler.limits is not None and (limits := handler.limits.left_open_by(self.settings[at]))
        }
        if self.limits:
            self.settings = {
                **self.settings,
                **{at: one.added_to(self.settings[at]) for at, one in self.limits.items()},
            }
        self.ack_buffer = ack_buffer
        self.session = session
        self.calls = calls
        # Whether any execution starts at most once, and the indexes of all whose claim the cluster has granted.
        self.has_at_most_once = any(one.at_most_once_grace_ms for one in self.settings.values())
        self.claimed: set[int] = set()
        # The ids of the executions that need more than a call of their handler: a claim, their journal, or a refusal.
        self.with_prelude = self.journaled
        if self.has_at_most_once:
            self.with_prelude |= {one for index, one in enumerate(self.ids) if self.grace_ms(index)}
        if self.limits and self.attempts:
            self.with_prelude |= {one for index, one in enumerate(self.ids) if self._is_surplus(index)}
        # When the lease block arrived, by the monotonic clock. The worker counts run timeouts from this time.
        self.received_s = received_s
        # The index of the next execution for `RunnerPool` to take. Each lower index has started, was dropped, or is
        # waiting in the pool for a free process.
        self.next = 0
        # Indexes of the executions that will never start here: released, cancelled or duplicate ones.
        self.dropped: set[int] = set()
        # The number of executions that the worker is still responsible for. An execution is resolved when the cluster
        # confirms its result, or when it is dropped or its lease is lost.
        self.unresolved = self.count
        # The successes that are not in an Ack message yet, as parallel columns.
        self.done_ids: list[int] = []
        self.done_started_ms: list[int] = []
        self.done_ended_ms: list[int] = []
        # These stay empty until one of the successes has a result.
        self.done_results: list[bytes] = []
        self.done_encodings: list[execution_pb2.ResultEncoding] = []

    @cached_property
    def shortest_run_timeout_ms(self) -> int:
        """The shortest run timeout of the lease block's executions, or 0 if none has one."""
        return min({one.run_timeout_ms for one in self.settings.values()} - {0}, default=0)

    def handler(self, index: int) -> Handler:
        return self.handlers[self.settings_indexes[index] if self.settings_indexes else 0]

    def limits_of(self, index: int) -> TaskLimits | None:
        return self.limits.get(self.settings_indexes[index] if self.settings_indexes else 0)

    def _is_surplus(self, index: int) -> bool:
        limits = self.limits_of(index)
        return limits is not None and bool(self.attempts) and self.attempts[index] > limits.max_attempts > 0

    def refuse_surplus_attempt(self, index: int) -> None:
        """Raises PlainFailure beyond the task's attempts, as after a last one that the cluster itself has failed."""
        if self.limits and self._is_surplus(index):
            allowed = self.settings_of(index).max_attempts
            raise PlainFailure(
                f"the handler was not called, because its task has max_attempts={allowed}", permanent=True
            )

    def fail(self, context: Context, ended_ms: int, report: Report) -> Report:
        """Buffers an attempt's failure or snooze, and returns it as the task's limits have changed it."""
        _, index = context.location
        if (limits := self.limits_of(index)) is not None:
            report = limits.enforce(report, context.attempt, is_claimed=index in self.claimed)
        self.ack_buffer.failed(self, self.ids[index], context.started_ms, ended_ms, report)
        return report

    def grace_ms(self, index: int) -> int:
        """Returns the grace time of an execution that starts at most once, and 0 for any other."""
        return self.settings_of(index).at_most_once_grace_ms

    def stop_by_s(self, index: int) -> float:
        """Returns when the execution's handler must stop, unless the session is renewed first."""
        return self.session.stop_by_s(self.grace_ms(index))

    def unstarted(self) -> list[int]:
        """Returns the indexes of the executions that the pool has not taken yet and that were not dropped."""
        return [index for index in range(self.next, self.count) if index not in self.dropped]

    def send_note(self, index: int, note: worker_pb2.Note | None, *, precedes_failure: bool = False) -> None:
        """Sends a note (output or progress) for the execution at `index`. Does nothing if `note` is None."""
        if note is not None:
            note.token, note.execution_id = self.token, self.ids[index]
            self.ack_buffer.add_note(note, precedes_failure=precedes_failure)

    def send_final_note(self, index: int, notes: Notes, *, with_output: bool, precedes_failure: bool = False) -> None:
        is_congested = with_output and self.ack_buffer.is_full
        note = notes.take_final(with_output=with_output, is_congested=is_congested)
        self.send_note(index, note, precedes_failure=precedes_failure)


def stop_by_s(context: Context) -> float:
    """Returns the `time.monotonic()` by which a handler must stop unless its session is renewed, or infinity."""
    block, index = context.location
    return block.stop_by_s(index) if isinstance(block, HeldLeaseBlock) else math.inf


class LeaseTable:
    """The lease blocks of one session that still have unresolved executions. Only the event loop uses it.

    Invariant: a token is a key only while its list is not empty. Heartbeats therefore list a token for exactly as long
    as the worker is responsible for an execution under it.
    """

    def __init__(self) -> None:
        # Blocks by fencing token. A token has several blocks if its lease arrived in several messages.
        self._blocks: dict[int, list[HeldLeaseBlock]] = {}

    def tokens(self) -> list[int]:
        """Returns the fencing tokens to list in a heartbeat. Any thread may call this."""
        return list(self._blocks)

    def longest_grace_ms(self) -> int:
        """Returns the longest grace time among the lease blocks, or 0 if none of their jobs starts at most once."""
        kinds = (one for blocks in self._blocks.values() for block in blocks for one in block.settings.values())
        return max((one.at_most_once_grace_ms for one in kinds), default=0)

    def ids_under(self, token: int) -> set[int]:
        """Returns the ids of all executions in the lease blocks that the table still has under this token."""
        return {execution_id for block in self._blocks.get(token, ()) for execution_id in block.ids}

    def add(self, block: HeldLeaseBlock) -> None:
        if logger.isEnabledFor(logging.DEBUG):
            jobs = list(block.batch.job_ids)
            logger.debug("leased", extra={"token": block.token, "executions": list(block.ids), "jobs": jobs})
        self._blocks.setdefault(block.token, []).append(block)

    def find(self, token: int, execution_id: int) -> tuple[HeldLeaseBlock, int] | None:
        """Returns the lease block that contains the execution under this token and the execution's index, or None."""
        for block in self._blocks.get(token, ()):
            if execution_id in block.ids:
                return block, block.ids.index(execution_id)
        return None

    def resolve(self, block: HeldLeaseBlock, count: int) -> None:
        """Counts `count` executions of the lease block as resolved, and removes the block when none is left."""
        block.unresolved -= count
        if block.unresolved <= 0:
            blocks = self._blocks.get(block.token, [])
            if block in blocks:
                blocks.remove(block)
            if not blocks:
                self._blocks.pop(block.token, None)


# Executions that the worker gives up, as pairs of a lease block and indexes into it.
Released = list[tuple[HeldLeaseBlock, list[int]]]
# Executions per Release message. A node closes the stream if one message names more than 10,000.
_MAX_PER_RELEASE = 5_000


def release_messages(released: Released) -> list[worker_pb2.WorkerMessage]:
    """Builds the Release messages that return these executions to the cluster without running them."""
    messages: list[worker_pb2.WorkerMessage] = []
    capacity = 0
    for block, indexes in released:
        ids = [block.ids[index] for index in indexes]
        while ids:
            if not capacity:
                messages.append(worker_pb2.WorkerMessage())
                capacity = _MAX_PER_RELEASE
            messages[-1].release.leases.add(token=block.token, execution_ids=ids[:capacity])
            ids, capacity = ids[capacity:], max(0, capacity - len(ids))
    return messages
