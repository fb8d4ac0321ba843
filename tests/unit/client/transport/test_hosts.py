"""A call works or raises, but never hangs: under gevent, after a fork in C, in finalizers and at interpreter exit."""

import asyncio
import threading
from pathlib import Path

import pytest

from raftsched.client import CannotCallHere, Client, DeadlineExceeded, SyncClient
from raftsched.v1 import job_pb2
from tests.unit.client.programs import program
from tests.unit.client.scripted_jobs import JobsNode, hang
from tests.waiting import EXPIRING_S


async def output_of(directory: Path, node: JobsNode, source: str) -> list[str]:
    async with program(directory, [node.address], source) as script:
        assert await script.exit_code() == 0
        assert "Traceback" not in script.err
        return script.out.splitlines()


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("before_import", "after_import"),
    [("monkey.patch_all()", ""), ("", "monkey.patch_all()"), ("monkey.patch_all(thread=False)", "")],
)
async def test_greenlets_share_a_client_and_run_while_it_waits(
    tmp_path: Path, before_import: str, after_import: str
) -> None:
    source = f"""
        import gevent
        from gevent import monkey
        {before_import}
        import asyncio
        from raftsched.client import ClientClosed, SyncClient
        from raftsched.client.transport import failover
        failover._FIRST_ATTEMPT_S = 30
        client = SyncClient()
        {after_import}

        def ask():
            try:
                return client.status().leader
            except ClientClosed:
                return "closed"

        calls = [gevent.spawn(ask) for _ in range(20)]
        gevent.wait(calls, count=19)
        client.close()
        responses = [call.get() for call in calls]
        with SyncClient() as other:
            print(responses.count(3), responses.count("closed"), other.status().leader, asyncio._get_running_loop())
    """
    async with JobsNode() as node:
        node.script.append(hang)
        assert await output_of(tmp_path, node, source) == ["19 1 3 None"]


async def test_calls_work_in_exit_handlers_and_raise_in_the_last_finalizers(tmp_path: Path) -> None:
    source = """
        import asyncio, atexit, sys
        from raftsched.client import CannotCallHere, Client, SyncClient
        client = SyncClient()
        client.status()
        atexit.register(lambda: print(client.status().leader))

        class Buffer:
            def __del__(self):
                for call in (client.status, SyncClient().status, lambda: asyncio.run(Client().status())):
                    try:
                        call()
                    except CannotCallHere:
                        print("refused")
                client.close()
                print("closed")

        asyncio.run(asyncio.sleep(0))
        sys.modules["buffer"] = Buffer()
    """
    async with JobsNode() as node:
        assert await output_of(tmp_path, node, source) == ["3", "refused", "refused", "refused", "closed"]


async def test_a_fork_without_pythons_hooks_is_noticed(tmp_path: Path) -> None:
    """uWSGI forks in this way."""
    source = """
        import ctypes, os, sys
        from raftsched.client import ForkedWhileOpen, SyncClient
        client = SyncClient()
        # Avoid a pending GIL switch at the fork: the child would wait for a thread that it lacks.
        sys.setswitchinterval(60)
        for _ in range(2):
            if ctypes.PyDLL(None).fork() == 0:
                try:
                    os.write(1, b"%d\\n" % client.status().leader)
                except ForkedWhileOpen:
                    os.write(1, b"refused\\n")
                client.close()
                os._exit(0)
            os.wait()
            client.status()
    """
    async with JobsNode() as node:
        assert await output_of(tmp_path, node, source) == ["3", "refused"]


@pytest.mark.suite("long")
async def test_a_fork_after_close_waits_for_grpc_to_shut_down(tmp_path: Path) -> None:
    """gRPC shuts down in background threads. A child forked before they exit hangs only sometimes, hence the loop."""
    source = """
        import contextlib, gc, os
        from raftsched.client import NodeTooOld, SyncClient

        def has_grpc_files():
            files = [f"/proc/self/fd/{number}" for number in os.listdir("/proc/self/fd")]
            return any("eventfd" in os.readlink(file) for file in files if os.path.exists(file))

        gc.disable()
        for turn in range(40):
            with SyncClient() as client:
                client.status()
                if turn == 0:
                    # After a failed call, only the garbage collector frees the channel.
                    with contextlib.suppress(NodeTooOld):
                        client.get_calendar("holidays")
                assert has_grpc_files()
            if os.fork() == 0:
                os.write(1, b"%a\\n" % [has_grpc_files(), SyncClient().status().leader])
                os._exit(0)
            os.wait()
    """
    async with JobsNode() as node:
        assert await output_of(tmp_path, node, source) == ["[False, 3]"] * 40


async def test_only_one_fork_waits_for_a_grpc_that_other_code_keeps_running(tmp_path: Path) -> None:
    source = """
        import os, time
        os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
        import grpc
        from raftsched.client import SyncClient
        other = grpc.insecure_channel(os.environ["RAFTSCHED_NODES"])
        pauses = []
        time.sleep = pauses.append
        for _ in range(2):
            with SyncClient() as client:
                client.status()
            if os.fork() == 0:
                os._exit(0)
            os.wait()
            print(round(sum(pauses)))
    """
    async with JobsNode() as node:
        assert await output_of(tmp_path, node, source) == ["2", "2"]


async def test_a_call_ends_at_its_timeout_when_grpc_keeps_no_deadline() -> None:
    async def stands_still(request: object, **_options: object) -> None:
        await hang(request)

    async with JobsNode() as node, Client([node.address]) as client:
        with pytest.raises(DeadlineExceeded, match="gRPC did not end the call"):
            await client._pool.call(lambda _stubs: stands_still, job_pb2.GetJobRequest(), timeout_s=EXPIRING_S)


async def test_a_client_whose_thread_is_blocked_raises_and_recovers() -> None:
    refused, release = threading.Event(), threading.Event()

    def finalizer() -> None:
        with pytest.raises(CannotCallHere, match="own thread"):
            client.status()
        refused.set()
        release.wait()

    async with JobsNode() as node:
        with SyncClient([node.address]) as client:
            client._own_thread()._loop.call_soon_threadsafe(finalizer)
            timeout_s, client._timeout_s = client._timeout_s, 0.0
            with pytest.raises(DeadlineExceeded, match="thread is stuck"):
                await asyncio.to_thread(client.cancel, 1)
            client._timeout_s = timeout_s
            release.set()
            assert (await asyncio.to_thread(client.status)).leader == 3
        assert refused.is_set()
        assert len(node.requests) == 1


async def test_a_blocked_thread_fails_a_call_at_its_own_timeout_even_if_the_clients_is_longer() -> None:
    release = threading.Event()
    async with JobsNode() as node:
        with SyncClient([node.address], timeout_s=3_600) as client:
            client._own_thread()._loop.call_soon_threadsafe(release.wait, 30)
            with pytest.raises(DeadlineExceeded, match="thread is stuck"):
                await asyncio.to_thread(client.wait_result, 1, timeout=EXPIRING_S)
            release.set()
