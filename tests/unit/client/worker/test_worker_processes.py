"""Handlers in processes are isolated from the worker, and are killed when their lease is lost."""

import asyncio
import os
import signal
import sys
import threading
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from raftsched.client import Context, Worker
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.worker import waits
from raftsched.client.worker.processes import HandlerProcesses
from raftsched.client.worker.threads import DaemonThreads
from raftsched.v1 import worker_pb2
from tests.unit.client import handlers_for_processes as handlers
from tests.unit.client.scripted_cluster import Connection, Entry, ScriptedCluster, serving
from tests.waiting import DEADLINE_S, EXPIRING_MS


def exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def context() -> Context:
    """Returns the context of a made-up execution."""
    batch = worker_pb2.LeaseBatch(execution_ids=[1], job_ids=[1], scheduled_for_ms=[0], kinds=[worker_pb2.JobKind()])
    return Context(LeaseBlock(batch, received_ms=0), 0, 0)


def has_ended(pid: int) -> bool:
    """Whether the process has exited. A zombie counts, because the test environment may have no init to reap it."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except FileNotFoundError:
        return True


def mixed_worker(cluster: ScriptedCluster) -> Worker:
    """Returns a worker with one process but many slots, and both a process handler and an async handler."""
    worker = Worker(cluster.addresses, processes=1, grace=timedelta(0))
    worker.handler("hang", process=True)(handlers.write_pid_and_hang)

    @worker.handler("quick")
    async def quick(_context: Context, _payload: bytes) -> None: ...

    return worker


def cancel(connection: Connection, entry: Entry, reason: worker_pb2.CancelReason, question: int = 0) -> None:
    message = worker_pb2.CancelExecution(execution_id=entry.id, token=entry.token, reason=reason, question=question)
    connection.send(cancel_execution=message)


@pytest.mark.suite("long")
async def test_a_process_is_reused_and_reports_how_it_failed(tmp_path: Path) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("pid", process=True)(handlers.write_pid)
        worker.handler("fail", process=True)(handlers.fail)
        worker.handler("die", process=True)(handlers.die)
        async with serving(worker):
            entries = cluster.add("pid", 5, payload=str(tmp_path).encode())
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
            (failed,) = cluster.add("fail", payload=b"card expired")
            (died,) = cluster.add("die")
            await cluster.until(lambda: failed.state == "DEAD_LETTER" and died.state == "FAILED")
            (after,) = cluster.add("pid", payload=str(tmp_path).encode())
            await cluster.until(lambda: after.state == "SUCCEEDED")
        pids = {(tmp_path / f"{entry.id}-1").read_text() for entry in entries}
        assert len(pids) == 1
        assert str(os.getpid()) not in pids
        assert "PermanentError: card expired" in failed.errors[0]
        assert "handlers_for_processes.py" in failed.errors[0]
        assert died.errors == ["the handler's process ended with exit code 3"]


@pytest.mark.suite("long")
async def test_a_process_is_killed_when_its_lease_is_lost_and_none_outlives_the_worker(tmp_path: Path) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=2)
        worker.handler("hang", process=True)(handlers.write_pid_and_hang)
        worker.grace *= 0
        async with serving(worker):
            first, second = cluster.add("hang", 2, payload=str(tmp_path).encode())
            files = [tmp_path / f"{entry.id}-1" for entry in (first, second)]
            await cluster.until(lambda: all(file.exists() and file.read_text() for file in files))
            pids = [int(file.read_text()) for file in files]
            cancel(cluster.connections[0], first, worker_pb2.CANCEL_REASON_LEASE_LOST)
            await cluster.until(lambda: not exists(pids[0]))
            assert exists(pids[1])
        await cluster.until(lambda: not exists(pids[1]))
        assert [one.error_class for fail in cluster.all_messages("fail") for one in fail.failures] == [
            "raftsched.Shutdown"
        ]


async def test_a_command_that_a_process_runs_ends_with_it(tmp_path: Path) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("command", process=True)(handlers.run_a_command)
        async with serving(worker):
            (entry,) = cluster.add("command", payload=str(tmp_path).encode())
            file = tmp_path / f"{entry.id}-1"
            await cluster.until(lambda: file.exists() and file.read_text())
            cancel(cluster.connections[0], entry, worker_pb2.CANCEL_REASON_LEASE_LOST)
            await cluster.until(lambda: has_ended(int(file.read_text())))


async def test_a_command_ends_with_a_process_that_something_else_kills(tmp_path: Path) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("command", process=True)(handlers.run_a_command_and_die)
        async with serving(worker):
            (entry,) = cluster.add("command", payload=str(tmp_path).encode())
            await cluster.until(lambda: entry.state == "FAILED")
            assert entry.errors == ["the handler's process was ended by SIGKILL"]
            await cluster.until(lambda: has_ended(int((tmp_path / "command").read_text())))


@pytest.mark.suite("long")
async def test_a_handler_in_a_process_may_use_a_pool_of_processes() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("pool", process=True)(handlers.use_a_pool)
        async with serving(worker):
            (entry,) = cluster.add("pool", payload=b"3")
            await cluster.until(lambda: entry.state != "LEASED" and entry.state != "PENDING")
        assert (entry.state, entry.errors) == ("SUCCEEDED", [])


@pytest.mark.suite("long")
async def test_a_process_exit_is_detected_even_if_its_child_keeps_the_pipe_open() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("fork", process=True)(handlers.fork_and_die)
        async with serving(worker):
            (entry,) = cluster.add("fork")
            # The failure must be reported long before the forked child exits.
            await cluster.until(lambda: entry.state == "FAILED")
        assert entry.errors == ["the handler's process ended with exit code 4"]


async def test_an_execution_waiting_for_a_process_counts_as_unstarted_and_is_released(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with ScriptedCluster(started_after_ms=50) as cluster:
        worker = mixed_worker(cluster)
        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            cluster.nodes[0].idle = True
            entries = cluster.add("hang", 4, payload=str(tmp_path).encode(), run_timeout_ms=60_000)
            cluster.lease_to(connection, entries)
            cancel(connection, entries[1], worker_pb2.CANCEL_REASON_REQUESTED, question=1)
            await cluster.until(lambda: cluster.cancel_answers)
            assert not cluster.cancel_answers[0].begun
            # A handler that needs no process does not wait behind those that do.
            (quick,) = cluster.add("quick")
            cluster.lease_to(connection, [quick])
            await cluster.until(lambda: quick.state == "SUCCEEDED")
            assert (worker.stats.running, worker.stats.waiting) == (1, 2)
            monkeypatch.setattr(waits, "_MAX_WAIT_S", 0.0)
            await cluster.until(lambda: cluster.released)
            assert cluster.released == [entry.id for entry in entries[2:]]
            await cluster.until(lambda: entries[0].started)
            assert not any(entry.started for entry in entries[1:])


@pytest.mark.suite("long")
async def test_an_execution_waiting_for_a_process_starts_when_one_is_free_but_not_during_a_drain(
    tmp_path: Path,
) -> None:
    async with ScriptedCluster() as cluster:
        worker = mixed_worker(cluster)
        worker.grace = timedelta(seconds=10)
        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            (connection,) = cluster.connections
            cluster.nodes[0].idle = True
            entries = cluster.add("hang", 4, payload=str(tmp_path).encode())
            files = [tmp_path / f"{entry.id}-1" for entry in entries]
            cluster.lease_to(connection, entries)
            await cluster.until(files[0].exists)
            cancel(connection, entries[0], worker_pb2.CANCEL_REASON_LEASE_LOST)
            await cluster.until(files[1].exists)
            worker.stop()
            await cluster.until(lambda: cluster.released == [entry.id for entry in entries[2:]])
            cancel(connection, entries[1], worker_pb2.CANCEL_REASON_LEASE_LOST)
        assert not any(file.exists() for file in files[2:])


async def test_a_worker_with_only_process_handlers_grants_one_credit_per_process() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=3)
        worker.handler("die", process=True)(handlers.die)
        async with serving(worker):
            await cluster.until(lambda: cluster.all_messages("credit"))
            assert [credit.total for credit in cluster.all_messages("credit")] == [3]


@pytest.mark.suite("long")
async def test_a_script_that_runs_its_worker_unguarded_has_working_processes_too() -> None:
    """Each handler process imports the script again."""
    async with ScriptedCluster() as cluster:
        script = Path(__file__).with_name("script_without_guard.py")
        worker = await asyncio.create_subprocess_exec(sys.executable, str(script), *cluster.addresses)
        try:
            (entry,) = cluster.add("echo", payload=b"x")
            await cluster.until(lambda: entry.state == "SUCCEEDED")
            assert len(cluster.all_messages("hello")) == 1
        finally:
            worker.terminate()
            await worker.wait()


@pytest.mark.suite("long")
async def test_a_process_that_ended_while_nothing_ran_in_it_fails_no_execution(tmp_path: Path) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("pid", process=True)(handlers.write_pid)
        async with serving(worker):
            (before,) = cluster.add("pid", payload=str(tmp_path).encode())
            await cluster.until(lambda: before.state == "SUCCEEDED")
            pid = int((tmp_path / f"{before.id}-1").read_text())
            os.kill(pid, signal.SIGKILL)
            await asyncio.to_thread(os.waitid, os.P_PID, pid, os.WEXITED | os.WNOWAIT)
            (after,) = cluster.add("pid", payload=str(tmp_path).encode())
            await cluster.until(lambda: after.state in ("SUCCEEDED", "FAILED"))
            assert (after.state, after.errors) == ("SUCCEEDED", [])


async def test_a_handler_can_terminate_what_it_has_started() -> None:
    threads = DaemonThreads(1, "test")
    processes = HandlerProcesses(1, threads)
    try:
        assert await processes.run(handlers.terminate_what_it_started, context()) == b"[-15, -15]"
    finally:
        processes.close()
        threads.close()


@pytest.mark.suite("long")
async def test_a_process_killed_just_after_its_outcome_is_not_reused() -> None:
    threads = DaemonThreads(1, "test")
    processes = HandlerProcesses(1, threads)
    stopped, thread_is_free = context(), threading.Event()
    first = asyncio.create_task(processes.run(handlers.return_upstreams, stopped))
    marker = asyncio.create_task(threads.run(thread_is_free.set))
    await asyncio.sleep(0)
    # The thread has received the outcome, but the event loop has not processed it yet.
    assert thread_is_free.wait(DEADLINE_S)
    processes.stop(stopped)
    pid = await first
    await marker
    assert await processes.run(handlers.return_upstreams, context()) != pid
    processes.close()
    threads.close()


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_run_timeout_kills_a_starting_process_only_if_it_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    os.mkfifo(gate := tmp_path / "gate")
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("pid", process=True)(handlers.write_pid)
        worker.on_process_start(partial(Path.read_text, gate))
        async with serving(worker):
            (early,) = cluster.add("pid", payload=str(tmp_path).encode(), run_timeout_ms=2_000)
            await cluster.until(lambda: cluster.all_messages("fail"))
            (first,) = cluster.all_messages("fail")[0].failures
            assert (first.execution_id, first.error_class) == (early.id, "raftsched.ProcessStarting")
            assert first.snooze
            if hangs:
                monkeypatch.setattr("raftsched.client.worker.processes._MAX_START_S", 0.0)
                (late,) = cluster.add("pid", run_timeout_ms=EXPIRING_MS)
                await cluster.until(lambda: f"run timeout of {EXPIRING_MS} ms exceeded" in late.errors)
            else:
                # The gate opens only once, so a second process would never become ready.
                await asyncio.to_thread(gate.write_text, "")
                (late,) = cluster.add("pid", payload=str(tmp_path).encode())
                await cluster.until(lambda: late.state == "SUCCEEDED")
