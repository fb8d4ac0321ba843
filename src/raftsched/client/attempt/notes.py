"""Buffers an attempt's *notes*, that is, its captured output, progress and wait, until the worker sends them."""

import math

from raftsched.client.attempt.attempt_output import AttemptOutput, KeptOutput
from raftsched.v1 import worker_pb2

# See Note in worker.proto.
CHECKPOINT_BYTES = 4 * 1024
PROGRESS_EVERY_S = 1.0


class Notes:
    """The output, progress and wait of one attempt.

    Any thread may call `write` and `set_progress`, and the event loop calls the `take_` methods. There is no lock: a
    signal handler that prints could interrupt a thread that holds it, and would deadlock.

    Invariant: `_sequence` grows by one for each new progress report that is taken, so the cluster can ignore a late or
    repeated note.
    """

    # Whether the output is sent after a success too, and not only after a failure.
    keeps_output_on_success = False
    # What a shell command that succeeds has written to standard error; see Note in worker.proto.
    warning = ""
    # The latest progress report; the last report that was taken for sending; and when `take_interim` last took one, by
    # the monotonic clock.
    progress: worker_pb2.ProgressReport | None = None
    _taken_progress: worker_pb2.ProgressReport | None = None
    _taken_s = -math.inf
    _sequence = 0
    # None until something is written.
    output: AttemptOutput | None = None
    # When the last checkpoint was taken, by the monotonic clock.
    checkpoint_s: float | None = None
    # The size of the output at the last checkpoint, and at the last final note that had output.
    _checkpoint_bytes = _final_bytes = 0
    # What the execution waits for, once a wait has suspended it; never cleared. The worker then reports the wait,
    # however the handler ends. It is kept here because the worker's hot path checks for notes anyway.
    wait = ""
    # Whether the cluster has reset the execution's attempts during this run.
    has_reset_attempts = False
    # Whether this run has named a cleanup.
    has_cleanup = False

    def write(self, text: str) -> None:
        (self.output or vars(self).setdefault("output", AttemptOutput())).write(text)

    def set_progress(self, progress: worker_pb2.ProgressReport) -> None:
        self.progress = progress

    def set_wait(self, wait: str) -> None:
        self.wait = wait

    def reset_attempts(self) -> None:
        self.has_reset_attempts = True

    def name_cleanup(self) -> None:
        self.has_cleanup = True

    def take_interim(self, now_s: float) -> worker_pb2.Note | None:
        """Returns a note with a running handler's progress.

        Returns None if that progress was already taken, or this method returned a note less than `PROGRESS_EVERY_S`
        ago.
        """
        if self.progress is self._taken_progress or now_s < self._taken_s + PROGRESS_EVERY_S:
            return None
        self._taken_s = now_s
        return self.take_progress()

    def take_progress(self) -> worker_pb2.Note | None:
        """Returns a note with the latest progress, even if that was taken before, or None if there is none."""
        if (progress := self.progress) is None:
            return None
        if progress is not self._taken_progress:
            self._taken_progress = progress
            self._sequence += 1
        note = worker_pb2.Note(progress=progress)
        note.progress.sequence = self._sequence
        return note

    def take_checkpoint(self, now_s: float) -> worker_pb2.Note | None:
        """Returns a note with the end of the output, or None if that has not grown or a final note was taken."""
        if self.output is None or self._final_bytes or (kept := self.output.kept()).size == self._checkpoint_bytes:
            return None
        if not (last := kept.last(CHECKPOINT_BYTES)):
            return None
        self.checkpoint_s, self._checkpoint_bytes = now_s, kept.size
        return worker_pb2.Note(
            output=last.decode(), omitted_bytes=kept.size - len(last), output_kind=worker_pb2.OUTPUT_KIND_CHECKPOINT
        )

    def take_final(self, *, with_output: bool, is_congested: bool = False) -> worker_pb2.Note | None:
        """Returns the attempt's last note, or None if there is nothing to send.

        The note repeats the latest progress even if that was taken before, because the earlier note may arrive after
        the attempt has ended and be ignored. With `is_congested`, a command keeps only as much output as a handler.
        """
        note = self.take_progress()
        if self.warning:
            note = note or worker_pb2.Note()
            note.warning = self.warning
        if not with_output:
            if self._checkpoint_bytes and not self._final_bytes:
                note = note or worker_pb2.Note()
                note.output_kind = worker_pb2.OUTPUT_KIND_DISCARD
        elif self.output is not None and (kept := self.output.kept()).size != self._final_bytes:
            self._final_bytes, note = kept.size, note or worker_pb2.Note()
            _set_output(note, kept.shortened() if is_congested else kept)
        return note


def _set_output(note: worker_pb2.Note, kept: KeptOutput) -> None:
    note.output_kind = worker_pb2.OUTPUT_KIND_FINAL
    if kept.omitted_bytes:
        note.output_head, note.omitted_bytes, note.output = kept.head.decode(), kept.omitted_bytes, kept.tail.decode()
    else:
        note.output = (kept.head + kept.tail).decode()
