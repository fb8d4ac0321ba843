"""The core thread and the event loop take turns while the node is busy, and neither can stop the other."""

import asyncio
import threading
import time

import pytest

from raftsched.node import turns
from raftsched.node.turns import Turns
from tests.waiting import DEADLINE_S, EXPIRING_S


def compute() -> None:
    until_s = time.thread_time() + 2 * turns.LONG_FROM_S
    while time.thread_time() < until_s:
        pass


def loop_responds(loop: asyncio.AbstractEventLoop, within_s: float) -> bool:
    responded = threading.Event()
    loop.call_soon_threadsafe(responded.set)
    return responded.wait(within_s)


async def test_the_loop_waits_during_the_two_iterations_after_a_long_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "LONGEST_TURN_S", 2 * DEADLINE_S)
    loop, responses = asyncio.get_running_loop(), []

    def core() -> None:
        (own := Turns(loop)).run_core(compute)
        monkeypatch.setattr(turns, "LONG_FROM_S", DEADLINE_S)
        for within_s in (EXPIRING_S, EXPIRING_S, DEADLINE_S):
            own.run_core(lambda within_s=within_s: responses.append(loop_responds(loop, within_s)))
            assert loop_responds(loop, DEADLINE_S)

    await asyncio.to_thread(core)
    assert responses == [False, False, True]


async def test_a_stalled_core_thread_does_not_stop_the_loop() -> None:
    loop, responses = asyncio.get_running_loop(), []
    own = Turns(loop)
    await asyncio.to_thread(own.run_core, compute)
    await asyncio.to_thread(own.run_core, lambda: responses.append(loop_responds(loop, DEADLINE_S)))
    assert responses == [True]


async def test_a_blocked_loop_does_not_stop_the_core_thread() -> None:
    own = Turns(asyncio.get_running_loop())
    await asyncio.to_thread(own.run_core, compute)
    (core := threading.Thread(target=own.run_loop)).start()
    core.join(DEADLINE_S)
    assert not core.is_alive()
