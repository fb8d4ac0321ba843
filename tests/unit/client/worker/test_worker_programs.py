"""Whole worker programs: failure reports, logs and output are the same for coroutines, threads and processes."""

import json
import shutil
import signal
import subprocess
from pathlib import Path

import psutil
import pytest

from tests.unit.client.programs import SCRIPT, WORKER_COMMAND, program
from tests.unit.client.scripted_cluster import ScriptedCluster

KINDS = ("coroutine", "task", "to_thread", "thread", "process")
# This source is appended to a definition of `work`, and registers it in every mode.
EVERY_KIND = """
        import asyncio
        from raftsched.client import Worker
        app = Worker(processes=1)
        app.handler("thread")(work)
        app.handler("process", process=True)(work)

        @app.handler("coroutine")
        async def coroutine(context):
            return work(context)

        @app.handler("task")
        async def task(context):
            return await asyncio.create_task(coroutine(context))

        @app.handler("to_thread")
        async def to_thread(context):
            return await asyncio.to_thread(work, context)

        if __name__ == "__main__":
            app.run()
"""


@pytest.mark.suite("long")
async def test_every_failure_is_reported_the_same_in_every_handler_mode(tmp_path: Path) -> None:
    source = """
        from raftsched.client import PermanentError, Snooze
        class Own(BaseException): ...
        class Mute(Exception):
            __str__ = None

        def work(context):
            value = eval(context.payload)
            if isinstance(value, BaseException):
                raise value
            return value
    """
    ends = {
        "SystemExit(0)": "SystemExit: 0",
        "KeyboardInterrupt()": "KeyboardInterrupt",
        "GeneratorExit()": "GeneratorExit",
        "StopIteration(1)": "StopIteration: 1",
        "asyncio.CancelledError()": "CancelledError",
        "Own('no')": "Own: no",
        "Mute()": "Mute",
        "ExceptionGroup('several', [KeyError('first')])": "caused by: KeyError: 'first'",
        "PermanentError('never')": "never",
        "Snooze(5, 'later')": "later",
        "[float('nan')]": "not JSON",
    }
    async with ScriptedCluster() as cluster, program(tmp_path, cluster.addresses, source + EVERY_KIND) as worker:
        for end, text in ends.items():
            entries = [cluster.add(kind, payload=end.encode())[0] for kind in KINDS]
            await cluster.until(lambda entries=entries: all(entry.errors for entry in entries))
            sent = {one.execution_id: one for message in cluster.all_messages("fail") for one in message.failures}
            failures = [sent[entry.id] for entry in entries]
            assert all(text in one.error for one in failures), failures
            records = {(one.error.split("\n")[0], one.error_class, one.permanent, one.snooze) for one in failures}
            assert len(records) == 1, records
        worker.process.terminate()
        assert await worker.exit_code() == 0
        assert "connected to node 1" in worker.err
        assert "Logging error" not in worker.err


@pytest.mark.suite("long")
async def test_logs_reach_the_applications_handlers_once_and_name_their_execution(tmp_path: Path) -> None:
    source = """
        import logging.config, threading
        logging.config.dictConfig({
            "version": 1,
            "handlers": {"file": {"class": "logging.FileHandler", "filename": "shop.log"}},
            "root": {"handlers": ["file"], "level": "INFO"},
        })

        def work(context):
            print("hello from", context.handler)
            logging.getLogger("shop").debug("hidden")
            logging.getLogger("shop").info("charging %d", 5, extra={"job": "mine", "lock": threading.Lock()})
            raise ValueError("no caf\\udce9" if context.handler == "task" else "boom")
    """
    command = (*WORKER_COMMAND, "--log-format", "json")
    async with (
        ScriptedCluster() as cluster,
        program(tmp_path, cluster.addresses, source + EVERY_KIND, command) as worker,
    ):
        ids = {}
        for kind in KINDS:
            ids[kind] = cluster.add(kind)[0].id
            await cluster.until(lambda: worker.err.count("handler failed") == len(ids))
        assert worker.out.splitlines() == [f"hello from {kind}" for kind in KINDS]
        events = [json.loads(line) for line in worker.err.splitlines() if line.startswith("{")]
    own = [(one["event"], one["handler"], one["execution"], one["job"]) for one in events if one["logger"] == "shop"]
    assert own == [("charging 5", kind, ids[kind], "mine") for kind in KINDS]
    file = (tmp_path / "shop.log").read_text()
    assert file.count("charging 5") == file.count("handler failed") == len(KINDS)
    assert "runners.py" not in file


@pytest.mark.suite("long")
async def test_a_stopping_worker_says_what_it_waits_for_in_the_applications_format(tmp_path: Path) -> None:
    source = """
        import logging
        logging.basicConfig(format="SHOP %(message)s", level=logging.WARNING)

        def work(context):
            context.cancelled.wait()
    """
    async with (
        ScriptedCluster() as cluster,
        program(tmp_path, cluster.addresses, source + EVERY_KIND, WORKER_COMMAND) as worker,
    ):
        (entry,) = cluster.add("thread")
        await cluster.until(lambda: entry.started)
        worker.process.send_signal(signal.SIGINT)
        await cluster.until(lambda: "SHOP stopping: 1 handler still runs (thread, execution 1), for 30 s" in worker.err)
        worker.process.send_signal(signal.SIGINT)
        assert await worker.exit_code() == 0
        assert worker.err.count("still runs") == 1
        assert "connected" not in worker.err


@pytest.fixture
def as_first_process() -> tuple[str, ...]:
    command = ("unshare", "--pid", "--fork", "--kill-child")
    if not shutil.which("unshare") or subprocess.run([*command, "true"], capture_output=True).returncode:
        pytest.skip("unshare cannot create a PID namespace, which needs root")
    return command


@pytest.mark.suite("long")
async def test_a_containers_first_process_reaps_orphans_and_steals_no_exit_code(
    tmp_path: Path, as_first_process: tuple[str, ...]
) -> None:
    source = """
        import os, subprocess
        own = []

        def work(context):
            if context.payload:
                print(os.getpid(), [command.wait() for command in own])
            else:
                own.append(subprocess.Popen("exit 7", shell=True))
                subprocess.run("for n in 1 2 3 4 5; do (sleep 0.05 &); done", shell=True)
    """
    async with (
        ScriptedCluster() as cluster,
        program(tmp_path, cluster.addresses, source + EVERY_KIND, (*as_first_process, *SCRIPT)) as worker,
    ):
        entries = cluster.add("coroutine") + cluster.add("thread")
        await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
        (first,) = psutil.Process(worker.process.pid).children()
        # Only the subprocess that the thread handler started is left unreaped.
        await cluster.until(lambda: len(first.children()) == 1)
        cluster.add("thread", payload=b"report")
        await cluster.until(lambda: worker.out)
        assert worker.out == "1 [7, 7]\n"
