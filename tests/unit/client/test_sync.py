"""The blocking client behaves like the asyncio client, works from any thread, and leaks no threads."""

import asyncio
import gc
import inspect
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar, get_args, get_origin

import grpc
import pytest

from raftsched.client import Client, ClientClosed, InvalidField, JobRunning, JobSpec, SyncClient
from raftsched.client.transport import failover
from tests.unit.client.scripted_jobs import JobsNode, hang, refusal
from tests.waiting import DEADLINE_S, until

T = TypeVar("T")
NOW = datetime(2026, 7, 12, 2, tzinfo=UTC)


def client_threads() -> list[threading.Thread]:
    """Returns the threads of all clients in this process, including any that other tests keep open."""
    return [thread for thread in threading.enumerate() if thread.name == "raftsched-client"]


async def in_thread(script: Callable[[SyncClient], T], node: JobsNode) -> T:
    def run() -> T:
        with SyncClient([node.address]) as client:
            return script(client)

    return await asyncio.to_thread(run)


async def test_calls_and_listings_block_until_the_response_arrives() -> None:
    async with JobsNode() as node:

        def script(client: SyncClient) -> list[int]:
            assert client.create("h", run_at=NOW).id == 1
            assert client.create_many([JobSpec("h", run_at=NOW)] * 3) == [2, 3, 4]
            assert client.get(1).handler == "h"
            assert client.addresses == (node.address,)
            return [job.id for job in client.list()]

        assert await in_thread(script, node) == [1, 2, 5, 6, 7, 8]


async def test_a_listing_does_not_prefetch_pages() -> None:
    async with JobsNode() as node:

        def script(client: SyncClient) -> None:
            listed = client.list(page_size=2)
            assert [next(listed).id, next(listed).id] == [1, 2]
            assert len(node.requests) == 1
            node.script.append(refusal(grpc.StatusCode.INVALID_ARGUMENT, "INVALID_FIELD"))
            with pytest.raises(InvalidField):
                next(listed)

        await in_thread(script, node)


async def test_a_listing_can_feed_another_call_of_the_same_client() -> None:
    async with JobsNode() as node:

        def script() -> None:
            assert client.replay(execution.id for execution in client.executions(3)) == [10_007]
            assert client.replay(execution_ids=(execution.id for execution in client.executions(3))) == [10_007]
            assert client.create_many(JobSpec("h", run_at=NOW) for _ in client.list()) == [1, 2, 3, 4, 5, 6]
            done.set()

        client = SyncClient([node.address])
        done = threading.Event()
        # The thread is a daemon, so that a deadlock cannot hang the test run.
        threading.Thread(target=script, daemon=True).start()
        assert await asyncio.to_thread(done.wait, 30)
        await asyncio.to_thread(client.close)


async def test_errors_are_raised_where_the_call_was_made() -> None:
    async with JobsNode() as node:
        node.script.append(refusal(grpc.StatusCode.FAILED_PRECONDITION, "JOB_RUNNING"))

        def script(client: SyncClient) -> None:
            with pytest.raises(JobRunning):
                client.cancel(1)

        await in_thread(script, node)


async def test_threads_may_share_a_client() -> None:
    async with JobsNode() as node:

        def script(client: SyncClient) -> set[int]:
            with ThreadPoolExecutor(8) as pool:
                return {job.id for job in pool.map(lambda _: client.create("h", run_at=NOW), range(40))}

        assert await in_thread(script, node) == set(range(1, 41))


async def test_closing_ends_the_thread_and_calls_that_wait_and_refuses_new_ones() -> None:
    before = client_threads()
    async with JobsNode() as node:
        node.script.append(hang)
        outcomes: list[BaseException] = []

        def wait(client: SyncClient) -> None:
            try:
                client.get(1)
            except ClientClosed as error:
                outcomes.append(error)

        def script() -> None:
            client = SyncClient([node.address], timeout_s=10 * DEADLINE_S)
            waiting = threading.Thread(target=wait, args=(client,))
            waiting.start()
            until(lambda: node.requests)
            client.close()
            client.close()
            waiting.join(DEADLINE_S)
            assert len(outcomes) == 1
            with pytest.raises(ClientClosed):
                client.get(1)

        await asyncio.to_thread(script)
    assert client_threads() == before


def test_closing_ends_a_call_that_is_backing_off(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 10 * DEADLINE_S)
    monkeypatch.setattr(failover, "_MAX_BACKOFF_S", 10 * DEADLINE_S)
    client = SyncClient(["127.0.0.1:1"], timeout_s=100 * DEADLINE_S)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(client.get, 1)
        until(lambda: client._client._pool._nodes[0].cooldown_until_s)
        assert not waiting.done()
        client.close()
        with pytest.raises(ClientClosed):
            waiting.result(DEADLINE_S)


@pytest.mark.parametrize(
    ("when", "expected"),
    [
        (["after"], ["child 1", "parent 2"]),
        (["before"], ["before 1", "child 2", "parent 3"]),
        (["before", "busy"], ["before 1", "child 2", "parent 3"]),
    ],
    ids=["not yet used", "connected", "in use by a thread"],
)
async def test_after_a_fork_a_client_works_in_both_processes(when: list[str], expected: list[str]) -> None:
    async with JobsNode() as node:
        script = Path(__file__).with_name("script_that_forks.py")
        process = await asyncio.create_subprocess_exec(
            sys.executable, str(script), node.address, *when, stdout=asyncio.subprocess.PIPE, start_new_session=True
        )
        try:
            output, _ = await asyncio.wait_for(process.communicate(), DEADLINE_S)
        except TimeoutError:
            os.killpg(process.pid, signal.SIGKILL)
            raise
        assert output.decode().splitlines() == expected


async def test_a_garbage_collected_client_ends_its_thread_and_connections() -> None:
    async with JobsNode() as node:
        before = client_threads()

        def use_and_forget() -> threading.Thread:
            client = SyncClient([node.address])
            client.status()
            (thread,) = set(client_threads()) - set(before)
            return thread

        thread = await asyncio.to_thread(use_and_forget)
        gc.collect()
        await asyncio.to_thread(thread.join, 30)
        assert not thread.is_alive()


def test_bad_arguments_start_no_thread() -> None:
    before = client_threads()
    with pytest.raises(ValueError, match="addresses"):
        SyncClient([])
    assert client_threads() == before


def test_signatures_match_the_async_client_and_show_the_blocking_return_types() -> None:
    for name, method in inspect.getmembers(SyncClient, inspect.isfunction):
        of_async = getattr(Client, name, None)
        if name.startswith("_") or of_async is None or name == "close":
            continue
        asynchronous, blocking = inspect.signature(of_async), inspect.signature(method)
        assert list(blocking.parameters) == list(asynchronous.parameters)
        assert method.__annotations__["return"] == blocking.return_annotation
        if inspect.iscoroutinefunction(of_async):
            assert blocking.return_annotation == asynchronous.return_annotation
        else:
            assert get_origin(blocking.return_annotation) is Iterator
            assert get_args(blocking.return_annotation) == get_args(asynchronous.return_annotation)
