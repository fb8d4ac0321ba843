"""A fair semaphore for threads and greenlets, which neither a fork nor a signal handler can leave locked."""

import contextlib
import os
import threading
from collections.abc import Iterator

from raftsched.client.transport import blocking


class _Ticket:
    """One caller's place in the queue. `wakeup` is released when the caller may have a slot."""

    __slots__ = ("expires_s", "wakeup")

    def __init__(self, expires_s: float) -> None:
        self.expires_s = expires_s
        self.wakeup = threading.Lock()


class Slots:
    """The first `count` tickets of a queue hold the slots. Each change of a queue is one atomic list operation."""

    def __init__(self, count: int) -> None:
        self._count = count
        # By process id, because a forked child lacks the threads that own its parent's tickets.
        self._queues: dict[int, list[_Ticket]] = {}

    @contextlib.contextmanager
    def slot(self, wait_s: float, lifetime_s: float) -> Iterator[bool]:
        """Blocks for up to `wait_s`, and yields whether the caller has a slot.

        Others may take the slot after `lifetime_s`, because a signal handler's exception can skip any cleanup.
        """
        queue, began_s = self._queues.setdefault(os.getpid(), []), blocking.now_s()
        ticket = _Ticket(began_s + lifetime_s)
        try:
            queue.append(ticket)
            yield self._wait(queue, ticket, began_s + wait_s)
        finally:
            self._leave(queue, ticket)

    def _wait(self, queue: list[_Ticket], ticket: _Ticket, until_s: float) -> bool:
        while ticket not in (holders := queue[: self._count]):
            if (now_s := blocking.now_s()) >= until_s:
                return False
            for holder in holders:
                if holder.expires_s < now_s:
                    self._leave(queue, holder)
            blocking.acquire(ticket.wakeup, until_s - now_s)
        return True

    def _leave(self, queue: list[_Ticket], ticket: _Ticket) -> None:
        with contextlib.suppress(ValueError):
            queue.remove(ticket)
        for holder in queue[: self._count]:
            if holder.wakeup.locked():
                # Another thread may release the lock first.
                with contextlib.suppress(RuntimeError):
                    holder.wakeup.release()
