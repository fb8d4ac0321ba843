"""Buffers an attempt's *notes*, that is, its captured output, progress and wait, until the worker sends them."""

import math

from raftsched import masking
from raftsched.v1 import worker_pb2

# See Note in worker.proto.
MAX_OUTPUT_BYTES = 8 * 1024
PROGRESS_EVERY_S = 1.0
_TRUNCATION_NOTICE = "[earlier output truncated]\n"


class Notes:
    """The output, progress and wait of one attempt.

    Any thread may call `write` and `set_progress`, and the event loop calls the `take_` methods. There is no lock: a
    signal handler that prints could interrupt a thread that holds it, and would deadlock.

    Invariant: `_sequence` grows by one for each new progress report that is taken, so the cluster can ignore a late or
    repeated note.
    """

    # Whether the output is sent after a success too, and not only after a failure.
    keeps_output_on_success = False
    # The latest progress report; the last report that was taken for sending; and when `take_interim` last took one, by
    # the monotonic clock.
    progress: worker_pb2.ProgressReport | None = None
    _taken_progress: worker_pb2.ProgressReport | None = None
    _taken_s = -math.inf
    _sequence = 0
    # The end of the output, and its value when it was last taken for sending.
    _tail = _taken_tail = ""
    # What the execution waits for, once a wait has suspended it; never cleared. The worker then reports the wait,
    # however the handler ends. It is kept here because the worker's hot path checks for notes anyway.
    wait = ""
    # Whether the cluster has reset the execution's attempts during this run.
    has_reset_attempts = False

    def write(self, text: str) -> None:
        # Keep more than fits, so that `_truncated` notices that the beginning was cut, and recognizes a secret that
        # begins before the cut.
        kept = 2 * MAX_OUTPUT_BYTES
        self._tail = (self._tail + text[-kept:])[-kept:]

    def set_progress(self, progress: worker_pb2.ProgressReport) -> None:
        self.progress = progress

    def set_wait(self, wait: str) -> None:
        self.wait = wait

    def reset_attempts(self) -> None:
        self.has_reset_attempts = True

    def take_interim(self, now_s: float) -> worker_pb2.Note | None:
        """Returns a note with a running handler's progress.

        Returns None if that progress was already taken, or this method returned a note less than `PROGRESS_EVERY_S`
        ago.
        """
        if self.progress is self._taken_progress or now_s < self._taken_s + PROGRESS_EVERY_S:
            return None
        self._taken_s = now_s
        return self.take_final(with_output=False)

    def take_final(self, *, with_output: bool) -> worker_pb2.Note | None:
        """Returns the attempt's last note, or None if there is nothing to send.

        The note repeats the latest progress even if that was taken before, because the earlier note may arrive after
        the attempt has ended and be ignored.
        """
        progress, tail, output = self.progress, self._tail, ""
        if with_output and tail is not self._taken_tail:
            self._taken_tail, output = tail, _truncated(tail)
        if progress is None and not output:
            return None
        note = worker_pb2.Note(output=output, progress=progress)
        if progress is not self._taken_progress:
            self._taken_progress = progress
            self._sequence += 1
        if progress is not None:
            note.progress.sequence = self._sequence
        return note


def _truncated(tail: str) -> str:
    """Returns the masked output if it fits the limit, or else a truncation notice and its last whole lines."""
    encoded = masking.mask(tail).encode(errors="replace")
    if max(len(tail), len(encoded)) <= MAX_OUTPUT_BYTES:
        return encoded.decode()
    end = encoded[len(_TRUNCATION_NOTICE) - MAX_OUTPUT_BYTES :].decode(errors="ignore")
    # Drop the partial first line, unless it is longer than an eighth of the text, which would lose too much.
    return _TRUNCATION_NOTICE + end[end.find("\n", 0, len(end) // 8) + 1 :]
