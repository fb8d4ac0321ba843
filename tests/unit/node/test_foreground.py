"""A node tells long reads when it is behind, and lets its event loop go first."""

import asyncio
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftsched.node.foreground import BEHIND_AFTER_S, NodeForeground
from raftsched.store.pacing import SLICE_S, PacedRead
from tests.unit.node.core_support import started
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually


@dataclass
class Progress:
    """Stands in for an engine's clock, replica and state machine."""

    now_s: float = 0.0
    commit_index: int = 0
    seen_commit_index: int = 0
    applied_index: int = 0

    def __post_init__(self) -> None:
        self.clock = self.replica = self.machine = self

    def monotonic(self) -> float:
        return self.now_s


def foreground_of(engine: Any) -> NodeForeground:
    return NodeForeground(asyncio.get_running_loop(), engine)


def follow(node: Progress, foreground: NodeForeground, lag_s: float) -> list[bool]:
    """Commits a hundred entries a second, and applies each after `lag_s`. Returns the answers once that is steady."""
    answers = []
    for _ in range(2_000):
        node.now_s += 0.01
        node.seen_commit_index += 1
        node.applied_index = max(node.applied_index, node.seen_commit_index - round(100 * lag_s))
        answers.append(foreground.is_behind())
    return answers[1_000:]


async def test_a_node_is_behind_for_as_long_as_it_applies_entries_late() -> None:
    foreground = foreground_of(node := Progress())
    assert not any(follow(node, foreground, 0.8 * BEHIND_AFTER_S))
    assert all(follow(node, foreground, 1.5 * BEHIND_AFTER_S))
    assert not any(follow(node, foreground, 0.1 * BEHIND_AFTER_S))


async def test_a_long_time_without_reads_does_not_make_a_node_seem_behind() -> None:
    foreground = foreground_of(node := Progress(commit_index=5))
    assert not foreground.is_behind()
    node.now_s, node.applied_index, node.commit_index = 3_600, 900, 901
    assert not foreground.is_behind()


async def test_a_reader_continues_after_the_event_loop_has_handled_what_was_ready() -> None:
    foreground, loop, handled = foreground_of(Progress()), asyncio.get_running_loop(), []

    def read() -> list[bool]:
        loop.call_soon_threadsafe(handled.append, True)
        foreground.wait_for_loop(DEADLINE_S)
        return handled.copy()

    assert await asyncio.to_thread(read) == [True]


def test_a_blocked_event_loop_does_not_stop_a_reader() -> None:
    engine: Any = Progress()
    with asyncio.Runner() as runner:
        assert NodeForeground(runner.get_loop(), engine).wait_for_loop(EXPIRING_S) is None


async def test_a_read_pauses_and_ends_beside_a_core_thread_that_always_has_work(tmp_path: Path) -> None:
    core, _ = await started(tmp_path)
    pace, is_over = core.store.pace, threading.Event()

    def work() -> None:
        if not is_over.is_set():
            core.post(work)

    def read() -> list[float]:
        paced, until_s, waits_s = PacedRead(pace), time.thread_time() + 10 * SLICE_S, []
        while time.thread_time() < until_s:
            pass
        for wait_s in paced.pause():
            waits_s.append(wait_s)
            time.sleep(wait_s)
        return waits_s

    try:
        core.post(work)
        await core.status()
        assert any(await asyncio.to_thread(read))
        is_over.set()
        await eventually(lambda: not pace.foreground.has_work, "the core thread is idle")
    finally:
        await core.stop()
