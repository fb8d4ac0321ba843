"""A draining worker lets its handlers finish, reports their results and ends its session with Goodbye."""

import asyncio
import os
import signal
import sys
from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import Context, StopReason, Worker
from raftsched.client.worker import link
from raftsched.dispatch.worker_messages import release_command
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import DEADLINE_S, EXPIRING_MS


async def test_a_drain_waits_for_running_handlers_releases_the_rest_and_sends_goodbye() -> None:
    async with ScriptedCluster(2) as cluster:
        worker = Worker(cluster.addresses, concurrency=2)
        gate = asyncio.Event()
        begun: list[int] = []

        @worker.handler("wait")
        async def wait(context: Context, _payload: bytes) -> None:
            begun.append(context.execution_id)
            await gate.wait()

        async with serving(worker) as task:
            await cluster.until(lambda: len(cluster.connections) == 2)
            for node in cluster.nodes:
                node.idle = True
            entries = cluster.add("wait", 6)
            cluster.lease_to(cluster.connections[0], entries)
            await cluster.until(lambda: len(begun) == 2)
            worker.stop()
            await cluster.until(lambda: len(cluster.released) == 4)
            # A lease that arrives during the drain is released immediately.
            late = cluster.add("wait", 2)
            cluster.lease_to(cluster.connections[0], late)
            await cluster.until(lambda: len(cluster.released) == 6)
            assert not task.done()
            gate.set()
            await asyncio.wait_for(task, DEADLINE_S)
        assert cluster.states(entries[:2]) == {"SUCCEEDED"}
        assert cluster.states([*entries[2:], *late]) == {"PENDING"}
        assert len(cluster.all_messages("goodbye")) == 1
        assert not cluster.sessions
        assert worker.stats.confirmed == 2


async def test_many_unstarted_executions_are_released_in_messages_within_the_nodes_limit() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1, grace=timedelta(0))

        @worker.handler("endless")
        async def endless(_context: Context, _payload: bytes) -> None:
            await asyncio.Event().wait()

        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            cluster.nodes[0].idle = True
            entries = cluster.add("endless", 12_001)
            for first in (0, 7_000):
                cluster.lease_to(connection, entries[first : first + 7_000])
            await cluster.until(lambda: worker.stats.waiting == 12_000)
        assert cluster.released == [entry.id for entry in entries[1:]]
        for release in cluster.all_messages("release"):
            release_command(release)


async def test_handlers_that_take_longer_than_the_grace_are_stopped_and_run_again_elsewhere() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, grace=timedelta(milliseconds=EXPIRING_MS))
        contexts: list[Context] = []

        @worker.handler("endless")
        async def endless(context: Context, _payload: bytes) -> None:
            contexts.append(context)
            await asyncio.Event().wait()

        async with serving(worker):
            (entry,) = cluster.add("endless")
            await cluster.until(lambda: contexts)
        assert contexts[0].stop_reason is StopReason.SHUTDOWN
        ((release,),) = (fail.failures for fail in cluster.all_messages("fail"))
        assert release.execution_id == entry.id
        assert (release.snooze, release.retry_after_ms, release.error_class) == (True, 1, "raftsched.Shutdown")


async def test_a_handler_that_is_stopped_may_clean_up_before_its_execution_runs_elsewhere(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(link, "_CLEANUP_TIMEOUT_S", DEADLINE_S)
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, grace=timedelta(0))
        began = asyncio.Event()
        states: list[str] = []

        @worker.handler("endless")
        async def endless(_context: Context, _payload: bytes) -> None:
            try:
                began.set()
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.3)
                states.append(entry.state)

        async with serving(worker):
            (entry,) = cluster.add("endless")
            await began.wait()
        assert (states, entry.errors) == (["LEASED"], ["the worker was shut down"])


async def test_a_second_request_to_stop_does_not_wait_for_handlers() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, grace=timedelta(hours=1))
        contexts: list[Context] = []

        @worker.handler("endless")
        async def endless(context: Context, _payload: bytes) -> None:
            contexts.append(context)
            await asyncio.Event().wait()

        async with serving(worker) as task:
            cluster.add("endless")
            await cluster.until(lambda: contexts)
            worker.stop()
            worker.stop()
            await asyncio.wait_for(task, DEADLINE_S)


async def test_sigterm_lets_handlers_end() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)
        gate = asyncio.Event()
        begun = asyncio.Event()

        @worker.handler("wait")
        async def wait(_context: Context, _payload: bytes) -> None:
            begun.set()
            await gate.wait()

        task = asyncio.create_task(worker.serve(signals=True))
        (entry,) = cluster.add("wait")
        await asyncio.wait_for(begun.wait(), DEADLINE_S)
        os.kill(os.getpid(), signal.SIGTERM)
        await cluster.until(lambda: worker.stopping)
        gate.set()
        await asyncio.wait_for(task, DEADLINE_S)
        assert entry.state == "SUCCEEDED"
        assert len(cluster.all_messages("goodbye")) == 1


@pytest.mark.suite("long")
@pytest.mark.parametrize("handler", ["waits-for-thread", "ignores-cancel"])
async def test_a_handler_that_does_not_end_does_not_keep_the_process_from_ending(handler: str) -> None:
    async with ScriptedCluster() as cluster:
        script = Path(__file__).with_name("script_that_gets_stuck.py")
        process = await asyncio.create_subprocess_exec(sys.executable, str(script), *cluster.addresses)
        try:
            (entry,) = cluster.add(handler)
            await cluster.until(lambda: entry.started)
            process.terminate()
            assert await asyncio.wait_for(process.wait(), DEADLINE_S) == 0
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


async def test_results_are_confirmed_before_goodbye() -> None:
    async with ScriptedCluster() as cluster:
        (node,) = cluster.nodes
        worker = Worker(cluster.addresses)

        @worker.handler("quick")
        async def quick(_context: Context, _payload: bytes) -> None: ...

        async with serving(worker) as task:
            node.without_quorum = True
            entries = cluster.add("quick", 10)
            await cluster.until(lambda: node.messages("ack"))
            worker.stop()
            await cluster.until(lambda: len(node.messages("ack")) >= 2)
            assert not task.done()
            assert not node.messages("goodbye")
            node.without_quorum = False
            await asyncio.wait_for(task, DEADLINE_S)
        assert cluster.states(entries) == {"SUCCEEDED"}


async def test_a_worker_stops_even_if_no_node_is_reachable() -> None:
    worker = Worker(["127.0.0.1:1"])
    async with serving(worker):
        await asyncio.sleep(0)
    assert worker.stats.confirmed == 0


async def test_a_worker_may_serve_again() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("quick")
        async def quick(_context: Context, _payload: bytes) -> None: ...

        for _ in range(2):
            async with serving(worker):
                (entry,) = cluster.add("quick")
                await cluster.until(lambda entry=entry: entry.state == "SUCCEEDED")
