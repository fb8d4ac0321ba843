"""The output of one attempt: masks it, gives its bytes offsets, and keeps both ends (the protocol's rule W56)."""

import threading
from typing import NamedTuple

from raftsched.common import masking

HANDLER_HEAD_BYTES, HANDLER_TAIL_BYTES = 16 * 1024, 48 * 1024
# A writer masks the pending text once it has this many characters. Until then, only a reader does.
BATCH_LENGTH = 32 * 1024
# A reader waits this long for a writer that is masking, and then does without the pending text.
_READER_WAIT_S = 0.05
_STRING_OVERHEAD_BYTES = 64
CONTINUATION_BYTES = bytes(range(0x80, 0xC0))


class KeptOutput(NamedTuple):
    """The first and the last bytes of an output of `size` bytes. They are whole characters, and do not overlap."""

    head: bytes = b""
    tail: bytes = b""
    size: int = 0

    @property
    def omitted_bytes(self) -> int:
        return self.size - len(self.head) - len(self.tail)

    def last(self, max_bytes: int) -> bytes:
        """Returns the end of the output, without a gap in it."""
        data = self.tail if self.omitted_bytes or len(self.tail) >= max_bytes else self.head + self.tail
        return _last(data, max_bytes)

    def read(self, offset: int, max_bytes: int) -> tuple[int, str]:
        """Returns the first kept text at or after `offset`, and its own offset."""
        tail_offset = self.size - len(self.tail)
        if offset < len(self.head):
            data = self.head[offset : offset + max_bytes] + (b"" if self.omitted_bytes else self.tail[:max_bytes])
        else:
            offset = min(max(offset, tail_offset), self.size)
            data = self.tail[offset - tail_offset : offset - tail_offset + max_bytes]
        whole = data.lstrip(CONTINUATION_BYTES)
        return offset + len(data) - len(whole), _first(whole, max_bytes).decode(errors="ignore")

    def shortened(self) -> "KeptOutput":
        """Returns as much as a handler keeps."""
        head = _first(self.head, HANDLER_HEAD_BYTES)
        return KeptOutput(head, self.last(min(HANDLER_TAIL_BYTES, self.size - len(head))), self.size)


class AttemptOutput:
    """Any thread, and any signal handler, may call `write`. The event loop calls the other methods.

    A writer never waits for `_lock`, because as a signal handler it may have interrupted the lock's holder.

    Invariant: the output is `_kept`, then what `_mask` holds back, then `_pending`. Only the holder of `_lock` moves
    text forward, and it replaces `_kept` in one step. A byte in `_kept` never changes.
    """

    # After `end`, further writes are ignored, such as those of a thread that the handler has left behind.
    has_ended = False
    # Whether a viewer has asked for this output.
    is_watched = False
    _kept = KeptOutput()
    _mask: masking.TextMask | None = None
    # Roughly the number of characters in `_pending`. Concurrent writers may lose an update.
    _pending_length = 0
    # The tail never begins before this offset.
    _safe_offset = 0

    def __init__(self, head_bytes: int = HANDLER_HEAD_BYTES, tail_bytes: int = HANDLER_TAIL_BYTES) -> None:
        self._head_bytes, self._tail_bytes = head_bytes, tail_bytes
        self._pending: list[str] = []
        self._lock = threading.Lock()

    def write(self, text: str) -> None:
        if self.has_ended or not text:
            return
        if len(text) > BATCH_LENGTH:
            for start in range(0, len(text), BATCH_LENGTH):
                self.write(text[start : start + BATCH_LENGTH])
            return
        self._pending.append(text)
        self._pending_length += len(text)
        if self._pending_length >= BATCH_LENGTH:
            self._settle(wait_s=0)

    def skip(self, size_bytes: int) -> None:
        """Records that this many bytes were dropped before they were written. No other thread may be writing."""
        head, _, size = self.kept()
        size += size_bytes + (len(_encoded(self._mask.held)) if self._mask else 0)
        self._kept, self._mask = KeptOutput(head, b"", size), None
        # The next text may begin inside a secret, which cannot be recognized without its beginning.
        self._safe_offset = size + masking.LONGEST_SECRET

    def end(self) -> int:
        """Makes the output final. Returns roughly how much of it is in memory, in bytes."""
        self.has_ended = True
        return (
            self._pending_length
            + _STRING_OVERHEAD_BYTES * len(self._pending)
            + len(self._kept.head)
            + len(self._kept.tail)
        )

    def kept(self) -> KeptOutput:
        """Returns the output so far. Until `end`, it lacks an end that may yet become a secret."""
        if self._pending or (self.has_ended and self._mask is not None and self._mask.held):
            self._settle(wait_s=_READER_WAIT_S)
        return self._kept

    def _settle(self, wait_s: float) -> None:
        if not self._lock.acquire(timeout=wait_s):
            return
        try:
            self._pending_length, count = 0, len(self._pending)
            text = "".join(self._pending[:count])
            del self._pending[:count]
            self._mask = self._mask or masking.TextMask()
            self._append(_encoded(self._mask.feed(text, is_last=self.has_ended)))
        finally:
            self._lock.release()

    def _append(self, data: bytes) -> None:
        head, tail, size = self._kept
        first = _first(data, self._head_bytes - size) if size == len(head) else b""
        size += len(data)
        tail = _last(tail + data[len(first) :], min(self._tail_bytes, size - self._safe_offset))
        self._kept = KeptOutput(head + first, tail, size)


def _encoded(text: str) -> bytes:
    return text.encode(errors="replace")


def _first(data: bytes, max_bytes: int) -> bytes:
    while 0 < max_bytes < len(data) and data[max_bytes] in CONTINUATION_BYTES:
        max_bytes -= 1
    return data[:max_bytes]


def _last(data: bytes, max_bytes: int) -> bytes:
    return data[-max_bytes:].lstrip(CONTINUATION_BYTES) if max_bytes > 0 else b""
