"""CPython. `.ci/pythons` runs these tests on every supported version."""

import asyncio
import contextvars
import gc
import logging
import select
import selectors
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest

from raftsched.client.worker import tasks
from raftsched.client.worker.logs import current_execution
from raftsched.common import system
from raftsched.state.scheduler.acyclic import untrack
from tests.waiting import DEADLINE_S

EXIT_ORDER = """
import atexit, os, threading

def outlast_the_main_thread():
    joining.wait()
    atexit._run_exitfuncs()
    os._exit(0)

joining = threading.Event()
threading._register_atexit(joining.set)
atexit.register(print, "handler", flush=True)
threading.Thread(target=outlast_the_main_thread).start()
"""

SPAWN = """
import multiprocessing

def report():
    print(getattr(multiprocessing.current_process(), "_inheriting", False), flush=True)

report()
if __name__ == "__main__":
    child = multiprocessing.get_context("spawn").Process(target=report)
    child.start()
    child.join()
"""


def words_of(*arguments: str | Path) -> list[str]:
    return subprocess.check_output([sys.executable, "-S", *arguments], text=True, timeout=DEADLINE_S).split()


def test_the_hooks_of_threading_run_before_threads_are_joined_and_a_thread_can_run_those_of_atexit() -> None:
    assert words_of("-c", EXIT_ORDER) == ["handler"]


def test_a_child_is_inheriting_only_while_it_imports_the_main_module(tmp_path: Path) -> None:
    (script := tmp_path / "main.py").write_text(SPAWN)
    assert words_of(script) == ["False", "True", "False"]


def test_there_is_a_running_loop_only_inside_one() -> None:
    async def is_found() -> bool:
        return asyncio._get_running_loop() is asyncio.get_running_loop()

    assert asyncio._get_running_loop() is None
    assert asyncio.run(is_found())


async def test_a_task_group_knows_the_task_that_awaits_it() -> None:
    async with asyncio.TaskGroup() as group:
        assert group._parent_task is asyncio.current_task()


@pytest.mark.parametrize("is_handler", [False, True])
def test_a_traceback_leads_to_the_context_of_the_loops_callback(is_handler: bool) -> None:
    """The way leads through the frame of `Handle._run`, to the handle's `_context`."""
    context, loop = contextvars.Context(), asyncio.new_event_loop()
    if is_handler:
        context.run(current_execution.set, mock.sentinel.execution)
    loop.call_soon(sys.exit, context=context)
    with pytest.raises(SystemExit) as raised:
        loop.run_forever()
    loop.close()
    assert tasks._comes_from_handler(raised.value) is is_handler


def test_a_loop_closes_without_waiting_for_an_abandoned_task() -> None:
    """`_unregister_task` must hide the task from `asyncio.all_tasks`, which a closing Runner cancels and awaits."""

    async def ignore_one_cancel() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await asyncio.Event().wait()

    async def abandon() -> bool:
        task = asyncio.create_task(ignore_one_cancel())
        await asyncio.sleep(0)
        await tasks.cancel_remaining_tasks(0)
        is_listed = task in asyncio.all_tasks()
        task.cancel()
        await asyncio.wait([task])
        return is_listed

    with mock.patch.object(tasks, "_hold_forever"):
        assert not asyncio.run(abandon())


@pytest.mark.parametrize("logs", [False, True])
def test_a_task_can_be_destroyed_without_a_warning(logs: bool) -> None:
    loop, reports = asyncio.new_event_loop(), []
    loop.set_exception_handler(lambda _loop, report: reports.append(report["message"]))
    task = loop.create_task(asyncio.Event().wait())
    task._log_destroy_pending = logs
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()
    del task
    gc.collect()
    assert len(reports) == logs


def test_an_executor_and_a_formatter_keep_their_arguments() -> None:
    with ThreadPoolExecutor(3) as executor:
        assert executor._max_workers == 3
    assert logging.Formatter(logging.BASIC_FORMAT)._fmt == logging.BASIC_FORMAT


def test_selectors_wait_with_the_functions_that_a_subclass_names() -> None:
    """These are `_selector_cls`, and `_select` on Windows."""
    poll = mock.Mock(wraps=select.poll)
    system.selector_from(lambda _name: poll).close()
    poll.assert_called_once_with()

    with selectors.SelectSelector() as selector, mock.patch.object(selector, "_select") as wait:
        wait.return_value = [], [], []
        selector.select(0)
    wait.assert_called_once_with(set(), set(), [], 0)


def test_a_native_lock_belongs_to_the_module_that_gevent_patches() -> None:
    assert type(threading.Lock()).__module__ == "_thread"


class Slotted:
    __slots__ = ("items",)

    def __init__(self) -> None:
        self.items = []


@pytest.mark.parametrize("new_container", [lambda: [[]], lambda: {0: []}, Slotted])
def test_a_container_can_be_hidden_from_the_garbage_collector(new_container: Callable[[], object]) -> None:
    container = new_container()
    assert gc.is_tracked(container)
    untrack(container)
    assert not gc.is_tracked(container)
