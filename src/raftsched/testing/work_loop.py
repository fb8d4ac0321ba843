"""Runs a LocalCluster's workers round-robin until none has work, and advances the clock from one event to the next."""

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from functools import partial

from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.worker.app import App
from raftsched.dispatch.worker_stream import MAX_MESSAGES_PER_S
from raftsched.testing.attempts import HandlerCall, Ran
from raftsched.testing.node import ADDRESS, LocalNode
from raftsched.testing.worker_session import WorkerSession, has_ready

# This many attempts without the clock moving indicate handlers that send jobs to each other endlessly.
MAX_ATTEMPTS_PER_INSTANT = 20_000
# A node ends a worker's stream after MAX_MESSAGES_PER_S messages in a second, so a session is replaced before it has
# sent that many. An attempt takes two messages, and sometimes a few more; the limit allows for eight.
_MAX_ATTEMPTS_PER_SESSION = MAX_MESSAGES_PER_S // 8


class WorkLoop:
    """The work of one `run_one`, `run_until_idle` or `advance`, on the node's event loop.

    It ends when the workers are idle at `until_ms`, or after an attempt for which `is_last` returns True.
    """

    def __init__(
        self, node: LocalNode, workers: Sequence[App], *, until_ms: int, is_last: Callable[[Ran], bool]
    ) -> None:
        self.ran: list[Ran] = []
        self._node = node
        self._workers = workers
        self._until_ms = until_ms
        self._is_last = is_last
        self._is_over = False
        self._refills_ms: list[int] = []
        self._calls = self._until_the_end()

    async def next_call(self) -> HandlerCall | None:
        """Reports the outcome of the previous call, which the test has made by now.

        Returns the next call, or None at the end.
        """
        return await anext(self._calls, None)

    async def close(self) -> None:
        await self._calls.aclose()

    async def _until_the_end(self) -> AsyncGenerator[HandlerCall, None]:
        node, cluster = self._node, HandlerCalls([ADDRESS], None)
        try:
            while True:
                async with aclosing(self._until_idle(cluster)) as calls:
                    async for call in calls:
                        yield call
                if self._is_over or node.now_ms >= self._until_ms:
                    return
                refills_ms = (time_ms for time_ms in self._refills_ms if time_ms > node.now_ms)
                node.move_to(min(self._until_ms, node.next_event_ms(), *refills_ms))
                # After the clock has moved, the node must finish all work that is now due (`quiesce`), which may make
                # executions ready. A worker's session calls `quiesce` before it concludes that there is no work. But
                # only a worker that already has ready executions gets a session, so `quiesce` is called here if any
                # worker has none.
                if not all(has_ready(node, worker) for worker in self._workers):
                    node.core.quiesce()
        finally:
            await cluster.close()

    async def _until_idle(self, cluster: HandlerCalls) -> AsyncGenerator[HandlerCall, None]:
        at_first, before = len(self.ran), -1
        while before < len(self.ran):
            before = len(self.ran)
            if before - at_first >= MAX_ATTEMPTS_PER_INSTANT:
                raise RuntimeError(
                    f"the cluster is not idle after {MAX_ATTEMPTS_PER_INSTANT:,} attempts; the last was of"
                    f" {self.ran[-1].handler!r}. A job that sends itself again needs a delay"
                )
            self._refills_ms.clear()
            for worker in filter(partial(has_ready, self._node), self._workers):
                session = WorkerSession(self._node, worker, cluster)
                await session.open()
                try:
                    while len(self.ran) < before + _MAX_ATTEMPTS_PER_SESSION and (call := await session.lease()):
                        try:
                            yield call
                        finally:
                            self.ran.append(await session.finish(call))
                        if self._is_last(self.ran[-1]):
                            self._is_over = True
                            return
                    self._refills_ms += session.refills_ms()
                finally:
                    await session.close()
