"""Buffers proposed commands until the leader puts them into a log entry, or a follower forwards them to the leader."""

from collections import deque

from raftsched.model.errors import TooManyRequests


class CommandQueue:
    """A FIFO queue of serialized commands, bounded by operations and by bytes.

    A command's `ops` estimates the cost of applying it, such as the number of jobs that it creates. `Replica` and
    `Forwarding` both put and take commands.

    Invariant: `_ops` and `_bytes` are the sums over `_waiting`, and `len(self) == put_count - removed_count`.
    """

    def __init__(self, *, max_ops: int, max_bytes: int) -> None:
        self._max_ops = max_ops
        self._max_bytes = max_bytes
        # Each command with its operations and the monotonic time at which it was queued.
        self._waiting: deque[tuple[bytes, int, float]] = deque()
        self._ops = 0
        self._bytes = 0
        # The numbers of commands ever added and ever removed. The n-th command has left the queue once `removed_count
        # >= n`.
        self.put_count = 0
        self.removed_count = 0

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def ops(self) -> int:
        return self._ops

    def put(self, command: bytes, ops: int, now_s: float) -> None:
        """Appends a command. Raises TooManyRequests if that would exceed either bound."""
        if self._ops + ops > self._max_ops or self._bytes + len(command) > self._max_bytes:
            raise TooManyRequests()
        self._waiting.append((command, ops, now_s))
        self._ops += ops
        self._bytes += len(command)
        self.put_count += 1

    def take(self, max_ops: int, max_bytes: int) -> list[tuple[bytes, int]]:
        """Removes and returns the oldest commands, each with its operations.

        Takes as many as fit into both bounds, but at least one unless the queue is empty.
        """
        taken: list[tuple[bytes, int]] = []
        ops_left, bytes_left = max_ops, max_bytes
        while self._waiting:
            command, ops, _ = self._waiting[0]
            ops_left -= ops
            bytes_left -= len(command)
            if taken and (ops_left < 0 or bytes_left < 0):
                break
            self._drop_first()
            taken.append((command, ops))
        return taken

    def drop_older(self, than_s: float) -> int:
        """Drops the commands that were queued before `than_s`, and returns their number."""
        dropped = 0
        while self._waiting and self._waiting[0][2] < than_s:
            self._drop_first()
            dropped += 1
        return dropped

    def _drop_first(self) -> None:
        command, ops, _ = self._waiting.popleft()
        self.removed_count += 1
        self._ops -= ops
        self._bytes -= len(command)
