"""Gathers an attempt's output and progress until the worker sends them."""

import math

from raftsched.v1 import worker_pb2

# See Note in worker.proto.
MAX_OUTPUT_BYTES = 8 * 1024
PROGRESS_EVERY_S = 1.0
_CUT_MARK = "[earlier output is left out]\n"


class Notes:
    """Any thread may write, and the event loop takes. A lock would hang a signal handler that prints."""

    # The output of a success is sent too.
    keeps_output_on_success = False
    # The last progress, and the last that was taken.
    progress: worker_pb2.ProgressReport | None = None
    _taken_progress: worker_pb2.ProgressReport | None = None
    _taken_s = -math.inf
    _sequence = 0
    _tail = _taken_tail = ""

    def write(self, text: str) -> None:
        # The extra character shows that the beginning is lost.
        self._tail = (self._tail + text[-MAX_OUTPUT_BYTES - 1 :])[-MAX_OUTPUT_BYTES - 1 :]

    def set_progress(self, progress: worker_pb2.ProgressReport) -> None:
        self.progress = progress

    def take_interim(self, now_s: float) -> worker_pb2.Note | None:
        """The progress of a running handler, if it is new and its turn has come."""
        if self.progress is self._taken_progress or now_s < self._taken_s + PROGRESS_EVERY_S:
            return None
        self._taken_s = now_s
        return self.take_final(with_output=False)

    def take_final(self, *, with_output: bool) -> worker_pb2.Note | None:
        """The last progress, even if it was taken before: that note may arrive after the attempt has ended."""
        progress, tail, output = self.progress, self._tail, ""
        if with_output and tail is not self._taken_tail:
            self._taken_tail, output = tail, _fitted(tail)
        if progress is None and not output:
            return None
        note = worker_pb2.Note(output=output, progress=progress)
        if progress is not self._taken_progress:
            self._taken_progress = progress
            self._sequence += 1
        if progress is not None:
            note.progress.sequence = self._sequence
        return note


def _fitted(tail: str) -> str:
    """The text, or else its last whole lines that fit below a mark."""
    encoded = tail.encode(errors="replace")
    if len(encoded) <= MAX_OUTPUT_BYTES:
        return encoded.decode()
    end = encoded[len(_CUT_MARK) - MAX_OUTPUT_BYTES :].decode(errors="ignore")
    # A very long line is worth more than a clean cut.
    return _CUT_MARK + end[end.find("\n", 0, len(end) // 8) + 1 :]
