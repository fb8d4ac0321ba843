"""Checks flows for a blocking test. Blocking handlers run in the test's thread, where they see its transaction."""

import asyncio
import queue
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from raftsched.client.worker.app import App
from raftsched.client.worker.flow_check import FlowCheck, check_flows
from raftsched.testing.real_time import with_real_time

# A handler's result and its exception. A future rejects some exceptions, such as StopIteration.
_Outcome = tuple[Any, BaseException | None]


def check_in_this_thread(worker: App) -> FlowCheck:
    # The handlers to call, and then None.
    calls: queue.SimpleQueue[tuple[Callable[[], Any], Future[_Outcome]] | None] = queue.SimpleQueue()

    async def in_test_thread(function: Callable[[], Any]) -> Any:
        calls.put((function, outcome := Future[_Outcome]()))
        returned, error = await asyncio.shield(asyncio.wrap_future(outcome))
        if error is not None:
            raise error
        return returned

    def check() -> FlowCheck:
        try:
            with asyncio.Runner(loop_factory=lambda: with_real_time(asyncio.new_event_loop())) as runner:
                return runner.run(check_flows(worker, in_thread=in_test_thread))
        finally:
            calls.put(None)

    with ThreadPoolExecutor(1, "raftsched-check") as thread:
        checking = thread.submit(check)
        for function, outcome in iter(calls.get, None):
            try:
                outcome.set_result((function(), None))
            except BaseException as error:  # noqa: BLE001 - the check reports it as the flow's failure
                outcome.set_result((None, error))
        return checking.result()
