"""Situations from other schedulers' bug reports about workers and clients. public_reports.md names the reports."""

import asyncio
import contextvars
import gc
import logging
import os
import signal
import threading
import weakref
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import psutil
import pytest

from raftsched.client import Context, InvalidField, Snooze, SyncClient, Worker
from tests.unit.client import handlers_for_processes
from tests.unit.client.programs import WORKER_COMMAND, program
from tests.unit.client.scripted_cluster import Entry, ScriptedCluster, serving
from tests.unit.client.scripted_jobs import JobsNode
from tests.waiting import DEADLINE_S

NOW = datetime(2026, 7, 12, tzinfo=UTC)


@pytest.fixture
async def cluster() -> AsyncIterator[ScriptedCluster]:
    async with ScriptedCluster() as started:
        yield started


@pytest.fixture
def worker(cluster: ScriptedCluster) -> Worker:
    """A worker with a single slot, so that a leaked slot makes the test hang."""
    made = Worker(cluster.addresses, concurrency=1)
    made.handler("fine")(lambda _context: None)
    return made


async def ended(cluster: ScriptedCluster, handler: str, **options) -> Entry:
    (entry,) = cluster.add(handler, **options)
    await cluster.until(lambda: entry.state not in ("PENDING", "LEASED"))
    return entry


async def succeeds(cluster: ScriptedCluster, handler: str, **options) -> None:
    entry = await ended(cluster, handler, **options)
    assert (entry.state, entry.errors) == ("SUCCEEDED", [])


async def test_a_process_survives_unpicklable_errors_and_forks(cluster, worker):
    worker.handler("odd", process=True)(handlers_for_processes.raise_unpicklable)
    worker.handler("fork", process=True)(handlers_for_processes.fork_and_exit_there)
    async with serving(worker):
        assert "NeedsTwo: 1 of 2" in (await ended(cluster, "odd")).errors[0]
        await succeeds(cluster, "fork")


@pytest.mark.suite("long")
async def test_a_killed_process_is_replaced_and_leaves_no_files_open(cluster, worker, tmp_path):
    worker.handler("hang", process=True)(handlers_for_processes.write_pid_and_hang)
    open_files = []
    async with serving(worker):
        for number, text in ((signal.SIGKILL, "SIGKILL"), (signal.SIGRTMIN + 1, "ended by signal")):
            (entry,) = cluster.add("hang", payload=bytes(tmp_path))
            file = tmp_path / f"{entry.id}-1"
            await cluster.until(lambda file=file: file.exists() and file.read_text())
            os.kill(int(file.read_text()), number)
            await cluster.until(lambda entry=entry: entry.errors)
            assert text in entry.errors[0]
            open_files.append(psutil.Process().num_fds())
    assert open_files[1] <= open_files[0]


@pytest.mark.suite("long")
async def test_a_failing_import_is_reported_and_tried_again_in_one_process(cluster, tmp_path):
    source = """
        import logging, multiprocessing, os
        from raftsched.client import Worker
        if multiprocessing.parent_process():
            print(os.getpid())
            open("settings").close()
        app = Worker(processes=1)

        @app.handler("work", process=True)
        def work(context):
            logging.getLogger("shop").info("at work")
    """
    async with program(tmp_path, cluster.addresses, source, WORKER_COMMAND) as started:
        for _ in range(5):
            assert "FileNotFoundError" in (await ended(cluster, "work")).errors[0]
        (tmp_path / "settings").touch()
        await succeeds(cluster, "work")
        assert len(set(started.out.split())) == 1
        assert "at work" in started.err


@pytest.mark.suite("long")
async def test_sigterm_to_the_whole_group_lets_a_starting_process_finish(cluster, tmp_path):
    source = """
        import os, signal
        from raftsched.client import Worker
        app = Worker()

        @app.handler("work", process=True)
        def work(context):
            assert not signal.pthread_sigmask(signal.SIG_BLOCK, [])

        if __name__ == "__main__":
            # The mask is inherited, and a profiler that starts the tests may have blocked a signal.
            signal.pthread_sigmask(signal.SIG_SETMASK, [])
            app.run()
        else:
            os.killpg(os.getppid(), signal.SIGTERM)
    """
    async with program(tmp_path, cluster.addresses, source) as started:
        await succeeds(cluster, "work")
        assert await started.exit_code() == 0


async def test_a_handler_terminates_its_forks_without_stopping_the_worker(cluster, tmp_path):
    source = """
        import multiprocessing, time
        from raftsched.client import Worker
        app = Worker()

        @app.handler("pool")
        def pool(context):
            with multiprocessing.get_context("fork").Pool(2) as processes:
                processes.apply_async(time.sleep, [600])
                assert processes.map(abs, [-1, -2]) == [1, 2]

        app.run()
    """
    async with program(tmp_path, cluster.addresses, source) as started:
        await succeeds(cluster, "pool")
        await succeeds(cluster, "pool")
        assert "stopping" not in started.err
        assert "fork() handlers" not in started.err


@pytest.mark.suite("long")
async def test_a_stuck_thread_pool_does_not_keep_a_stopped_worker_alive(cluster, tmp_path):
    source = """
        import asyncio, time
        from concurrent.futures import ThreadPoolExecutor
        from raftsched.client import Worker
        app = Worker()

        @app.handler("stuck")
        async def stuck(context):
            await asyncio.wrap_future(ThreadPoolExecutor(1).submit(time.sleep, 600))
    """
    async with program(tmp_path, cluster.addresses, source, (*WORKER_COMMAND, "--grace", "1ms")) as started:
        (entry,) = cluster.add("stuck")
        await cluster.until(lambda: entry.started)
        started.process.terminate()
        assert await started.exit_code() == 0


async def test_a_worker_continues_when_nobody_reads_its_output(cluster, tmp_path):
    source = """
        import os
        from raftsched.client import Worker
        reading, writing = os.pipe()
        os.close(reading)
        os.dup2(writing, 1)
        os.dup2(writing, 2)
        app = Worker()

        @app.handler("divide", process=True)
        def divide(context):
            return 1 / context.json()

        if __name__ == "__main__":
            app.run()
    """
    async with program(tmp_path, cluster.addresses, source):
        assert "ZeroDivisionError" in (await ended(cluster, "divide", payload=b"0")).errors[0]
        await succeeds(cluster, "divide", payload=b"1")


async def test_the_applications_signal_handlers_come_back(cluster, worker):
    def own(_number, _frame): ...

    before = signal.signal(signal.SIGTERM, own)
    try:
        task = asyncio.create_task(worker.serve(signals=True))
        await succeeds(cluster, "fine")
        worker.stop()
        await task
        assert signal.getsignal(signal.SIGTERM) is own
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.suite("long")
async def test_workers_run_in_threads_and_are_stopped_from_another(tmp_path):
    source = """
        import threading
        from raftsched.client import Worker
        both_ran = threading.Barrier(3)
        apps = [Worker(queues=[queue]) for queue in "ab"]
        for app in apps:
            app.handler("meet")(lambda context: both_ran.wait())
            threading.Thread(target=app.run).start()
        both_ran.wait()
        for app in apps:
            app.stop()
    """
    async with ScriptedCluster() as cluster, program(tmp_path, cluster.addresses, source) as started:
        entries = cluster.add("meet", queue="a") + cluster.add("meet", queue="b")
        assert await started.exit_code() == 0
        assert cluster.states(entries) == {"SUCCEEDED"}
        assert "Traceback" not in started.err


@pytest.mark.parametrize("inline", [True, False])
async def test_a_failed_handlers_variables_are_freed_without_a_collection(cluster, worker, caplog, inline):
    # pytest would keep the log record, and the traceback with it.
    caplog.set_level(logging.ERROR, "raftsched")
    kept = []

    @worker.handler("big", inline=inline)
    def big(_context: Context) -> None:
        rows = set(range(1000))
        kept.append(weakref.ref(rows))
        raise ValueError

    gc.disable()
    try:
        async with serving(worker):
            await ended(cluster, "big")
            await cluster.until(lambda: kept[0]() is None)
    finally:
        gc.enable()


async def test_endless_recursion_fails_one_execution_and_names_the_function(cluster, worker):
    @worker.handler("deep")
    def deep(context: Context) -> None:
        deep(context)

    async with serving(worker):
        (error,) = (await ended(cluster, "deep")).errors
        assert error.startswith("RecursionError")
        assert "in deep" in error
        await succeeds(cluster, "fine")


async def test_a_payload_that_is_not_utf8_fails_visibly(cluster, worker):
    worker.handler("read")(Context.json)
    async with serving(worker):
        assert "UnicodeDecodeError" in (await ended(cluster, "read", payload=b'"caf\xe9"')).errors[0]
        await succeeds(cluster, "read", payload='"café 👏"'.encode())


@pytest.mark.parametrize("value", [float("nan"), float("-inf"), "half a pair: \ud83d"])
async def test_a_payload_that_other_languages_cannot_read_is_refused(value):
    async with JobsNode() as node:
        with SyncClient([node.address]) as client, pytest.raises(InvalidField, match="payload"):
            await asyncio.to_thread(client.create, "h", run_at=NOW, payload={"x": value})


async def test_run_timeouts_cost_no_thread_and_do_not_freeze_the_loop(cluster, worker):
    worker.handler("thread")(lambda context: context.cancelled.wait())

    @worker.handler("coroutine")
    async def coroutine(_context: Context) -> None:
        await asyncio.Event().wait()

    async with serving(worker):
        for name in ("thread", "coroutine") * 2:
            assert "run timeout" in (await ended(cluster, name, run_timeout_ms=1)).errors[0]
        await succeeds(cluster, "fine")


async def test_threads_see_the_applications_context_variables_but_not_each_others(cluster, worker):
    tenant: contextvars.ContextVar[str] = contextvars.ContextVar("tenant")
    tenant.set("application")
    seen = []
    worker.handler("change")(lambda _context: seen.append(tenant.set("changed").old_value))
    async with serving(worker):
        entries = cluster.add("change", 3)
        await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
    assert seen == ["application"] * 3


async def test_a_snooze_of_zero_is_no_failure(cluster, worker):
    @worker.handler("again")
    def again(_context: Context) -> None:
        raise Snooze(0)

    async with serving(worker):
        await ended(cluster, "again")
    (failure,) = cluster.all_messages("fail")[0].failures
    assert (failure.snooze, failure.retry_after_ms, worker.stats.snoozed, worker.stats.failed) == (True, 1, 1, 0)


async def test_the_execution_of_a_handler_that_ignores_the_stop_is_released(cluster, worker, monkeypatch):
    monkeypatch.setattr("raftsched.client.worker.link._CLEANUP_TIMEOUT_S", 0.0)
    release = threading.Event()
    worker.handler("deaf")(lambda _context: release.wait(2 * DEADLINE_S))
    worker.grace = timedelta(0)
    async with serving(worker):
        (entry,) = cluster.add("deaf")
        await cluster.until(lambda: entry.started)
    release.set()
    assert [one.error_class for fail in cluster.all_messages("fail") for one in fail.failures] == ["raftsched.Shutdown"]


async def test_a_worker_that_never_connected_stops_and_can_serve_again(cluster, worker, caplog):
    await cluster.nodes[0].stop()
    async with serving(worker):
        await cluster.until(lambda: cluster.addresses[0] in caplog.text)
    await cluster.nodes[0].start()
    async with serving(worker):
        await succeeds(cluster, "fine")


async def test_a_node_that_restarts_during_the_stop_still_gets_the_result(cluster, worker):
    release = threading.Event()
    worker.handler("slow")(lambda _context: release.wait(DEADLINE_S))
    task = asyncio.create_task(worker.serve())
    (entry,) = cluster.add("slow")
    await cluster.until(lambda: entry.started)
    worker.stop()
    await cluster.nodes[0].stop()
    release.set()
    await cluster.nodes[0].start()
    await asyncio.wait_for(task, DEADLINE_S)
    assert entry.state == "SUCCEEDED"


@pytest.mark.suite("long")
async def test_handlers_in_threads_create_jobs_with_shared_and_own_clients(cluster, worker, caplog):
    worker.concurrency = 8

    @worker.handler("fan")
    def fan(context: Context) -> None:
        with SyncClient([node.address]) as own:
            for client in (own, shared):
                name = f"of-{context.execution_id}"
                assert client.create(name, run_at=NOW).handler == name

    async with JobsNode() as node, serving(worker):
        with SyncClient([node.address]) as shared:
            entries = cluster.add("fan", 40)
            await cluster.until(lambda: not cluster.states(entries) & {"PENDING", "LEASED"})
    assert cluster.states(entries) == {"SUCCEEDED"}
    assert len(node.jobs) == 80
    assert [record for record in caplog.records if record.levelno >= logging.ERROR] == []
