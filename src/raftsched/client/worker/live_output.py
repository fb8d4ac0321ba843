"""Shows the output of attempts before their final notes: rules W57 and W58 of docs/worker-protocol.md.

Only the event loop uses these classes.
"""

import time
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from raftsched.client.attempt.attempt_output import AttemptOutput
from raftsched.client.attempt.notes import Notes
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.v1 import worker_pb2

_MIN_CHUNK_BYTES, _MAX_CHUNK_BYTES = 1024, 64 * 1024
_KEEP_ENDED_S = 10.0
_MAX_ENDED = 1_000
_MAX_ENDED_BYTES = 16 << 20

FIRST_CHECKPOINT_AFTER_S = 2.0
CHECKPOINT_EVERY_S = 10.0
# The worker's limits over all attempts: the mean interval between checkpoints, and their number at once.
_MEAN_INTERVAL_S = 2.0
_BURST = 5


def output_chunk(request: worker_pb2.OutputRequest, output: AttemptOutput | None) -> worker_pb2.OutputChunk:
    if output is None:
        return worker_pb2.OutputChunk(request=request.request)
    output.is_watched = True
    kept, max_bytes = output.kept(), min(max(request.max_bytes, _MIN_CHUNK_BYTES), _MAX_CHUNK_BYTES)
    offset, text = kept.read(kept.size - len(kept.last(max_bytes)) if request.from_end else request.offset, max_bytes)
    return worker_pb2.OutputChunk(
        request=request.request, is_known=True, offset=offset, text=text, size=kept.size, has_ended=output.has_ended
    )


class EndedOutputs:
    """The outputs of recently ended attempts, so that a viewer gets their last lines.

    Watched outputs are bounded separately, so that a flood of short attempts does not displace them.
    """

    def __init__(self) -> None:
        self._watched, self._others = _Recent(), _Recent()

    def add(self, token: int, execution_id: int, output: AttemptOutput) -> None:
        """Ends the output, and keeps it."""
        (self._watched if output.is_watched else self._others).add(token, execution_id, output)

    def find(self, token: int, execution_id: int) -> AttemptOutput | None:
        return self._watched.find(token, execution_id) or self._others.find(token, execution_id)


class _Recent:
    def __init__(self) -> None:
        # (execution id, token, output, its size, when it ended), oldest first; and the sum of the sizes.
        self._entries: deque[tuple[int, int, AttemptOutput, int, float]] = deque()
        self._bytes = 0

    def add(self, token: int, execution_id: int, output: AttemptOutput) -> None:
        entries, size_bytes, now_s = self._entries, output.end(), time.monotonic()
        entries.append((execution_id, token, output, size_bytes, now_s))
        self._bytes += size_bytes
        while len(entries) > _MAX_ENDED or self._bytes > _MAX_ENDED_BYTES or entries[0][4] < now_s - _KEEP_ENDED_S:
            self._bytes -= entries.popleft()[3]

    def find(self, token: int, execution_id: int) -> AttemptOutput | None:
        since_s = time.monotonic() - _KEEP_ENDED_S
        found = (one for one in self._entries if one[0] == execution_id and one[1] == token and one[4] >= since_s)
        return next((one[2] for one in found), None)


class Writer(NamedTuple):
    """A running attempt that has output. `since_s` is when the watchdog first saw it."""

    block: HeldLeaseBlock
    position: int
    notes: Notes
    since_s: float

    @property
    def due_s(self) -> float:
        last_s = self.notes.checkpoint_s
        return self.since_s + FIRST_CHECKPOINT_AFTER_S if last_s is None else last_s + CHECKPOINT_EVERY_S


class Checkpoints:
    """Sends the checkpoints that are due, within the worker's limits. The longest overdue goes first."""

    def __init__(self) -> None:
        # A token bucket: how many checkpoints could be sent at `_counted_s`.
        self._allowed = float(_BURST)
        self._counted_s = 0.0

    def send_due(self, writers: Iterable[Writer], now_s: float) -> None:
        self._allowed = min(self._allowed + (now_s - self._counted_s) / _MEAN_INTERVAL_S, _BURST)
        self._counted_s = now_s
        if self._allowed < 1:
            return
        for writer in sorted((one for one in writers if one.due_s <= now_s), key=lambda one: one.due_s):
            # During an outage, further checkpoints would only pile up.
            may_send = self._allowed >= 1 and writer.block.ack_buffer.unconfirmed_checkpoints < _BURST
            if may_send and (note := writer.notes.take_checkpoint(now_s)) is not None:
                writer.block.send_note(writer.position, note)
                self._allowed -= 1
