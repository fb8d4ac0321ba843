"""A pytest plugin that finalizes each test's garbage in its teardown, so that a leak fails the test that caused it.

An unclosed file, socket, process or event loop warns when it is finalized, and warnings are errors. If the resource is
part of a reference cycle, that would otherwise happen in whichever later test triggers a collection.

A scan of all objects takes 0.2 s. So the objects that outlive collection, or a test, are frozen, and the next scan
visits only the next test's objects. If a frozen object leaks, such as a wider fixture's, the end of the run reports it.

A test also fails if it leaves a thread behind that would keep the process from exiting.
"""

import faulthandler
import gc
import sys
import threading
from collections.abc import Generator, Iterator
from contextlib import contextmanager, nullcontext

import pytest
from _pytest.logging import caplog_records_key
from _pytest.unraisableexception import collect_unraisable

from tests.waiting import TIMEOUT_SCALE

# The threads that a test and its own fixtures have started, and how long each may take to end after the teardown.
_THREADS = pytest.StashKey[set[threading.Thread]]()
THREAD_END_S = 10 * TIMEOUT_SCALE


def pytest_configure(config: pytest.Config) -> None:
    # Hypothesis looks for the owner of its own generator with `gc.get_referrers`, which cannot see frozen objects.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed an object")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        # Nodes run with this threshold too.
        gc.set_threshold(20_000)
        gc.enable()


@contextmanager
def _noting_threads(item: pytest.Item) -> Iterator[None]:
    before = set(threading.enumerate())
    try:
        yield
    finally:
        item.stash.setdefault(_THREADS, set()).update(set(threading.enumerate()) - before)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, object, object]:
    with _noting_threads(request.node) if request.scope == "function" else nullcontext():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    with _noting_threads(item):
        yield


def _outlives_its_test(thread: threading.Thread) -> bool:
    """The threads of an executor are exempt, because the interpreter ends the idle ones at its exit."""
    if thread.daemon or getattr(getattr(thread, "_target", thread), "__module__", "").startswith("concurrent."):
        return False
    thread.join(THREAD_END_S)
    return thread.is_alive()


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    yield
    # pytest would keep the fixtures' values, the log records, and the frames of a failed test until later.
    getattr(item, "funcargs", {}).clear()
    for records in item.stash.get(caplog_records_key, {}).values():
        records.clear()
    for name in ("last_type", "last_value", "last_traceback", "last_exc"):
        vars(sys).pop(name, None)
    gc.collect()
    gc.freeze()
    collect_unraisable(item.config)
    if leaked := [thread.name for thread in item.stash.get(_THREADS, ()) if _outlives_its_test(thread)]:
        pytest.fail(f"the test has left threads running: {', '.join(leaked)}", pytrace=False)


def report_remaining_leaks(config: pytest.Config) -> None:
    """Raises the warnings of the frozen objects that have become garbage. A process calls this after its last test."""
    gc.unfreeze()
    gc.collect()
    collect_unraisable(config)


def pytest_sessionfinish() -> None:
    """In a serial run, pytest itself collects the garbage at the end."""
    gc.unfreeze()


@pytest.hookimpl(trylast=True)
def pytest_unconfigure() -> None:
    """If any thread keeps a serial run from exiting, prints its stack and fails the run."""
    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        faulthandler.dump_traceback_later(THREAD_END_S, exit=True, file=sys.__stderr__)
