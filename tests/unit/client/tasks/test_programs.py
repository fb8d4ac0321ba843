"""Tasks in whole programs: with Sentry, across a server's forks, and under `--reload`."""

import json
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.client import SyncClient
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def _in_an_empty_directory(address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_NODES", address)
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    monkeypatch.chdir(tmp_path)


def run(*arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * DEADLINE_S, check=False)
    assert done.returncode == 0, done.stderr
    return done


def summary(event: dict[str, Any]) -> tuple[str, list[str], list[str]]:
    """Returns an event's handler, its exception types from the root cause on, and the last exception's functions."""
    errors = event["exception"]["values"]
    frames = errors[-1].get("stacktrace", {"frames": []})["frames"]
    assert all(frame["context_line"] for frame in frames)
    return event["tags"]["handler"], [error["type"] for error in errors], [frame["function"] for frame in frames]


def assert_has_only_own_data(event: dict[str, Any], *, logs_are_breadcrumbs: bool) -> None:
    job, (handler, errors, _) = event["contexts"]["raftsched"]["job"], summary(event)
    data = [event.get(key) for key in ("tags", "extra", "breadcrumbs")]
    assert set(re.findall(r"job-(\d+)", str(data))) <= {job}
    assert "handler failed" not in str(data)
    assert event["tags"]["service"] == "shop"
    if (handler, errors) == ("process", ["RunTimeout"]):
        # The process was killed with its data.
        assert "user" not in event
        return
    assert event["user"] == {"id": job}
    assert (event["tags"][f"job-{job}"], event["extra"][f"job-{job}"]) == ("isolation scope", "current scope")
    if logs_are_breadcrumbs:
        assert [crumb["message"] for crumb in event["breadcrumbs"]["values"]].count(f"job-{job}") == 1
    assert (f"pooled-job-{job}" in event["tags"]) == (handler == "async" and errors != ["RunTimeout"])


@pytest.mark.suite("long")
@pytest.mark.parametrize("setup", ["plain", "errors"])
def test_sentry_gets_each_dead_letter_once_with_its_traceback(setup: str) -> None:
    done = run(Path(__file__).with_name("script_with_sentry.py"), setup)
    *events, job_ids = map(json.loads, done.stdout.splitlines())
    by_job = {int(event["contexts"]["raftsched"]["job"]): summary(event) for event in events}
    assert len(events) == len(job_ids)
    errors = ["KeyError", "ValueError"]
    assert [by_job[job_id] for job_id in job_ids] == [
        ("thread", errors, ["in_thread", "work"]),
        ("process", errors, ["in_process", "work"]),
        ("async", errors, ["on_loop", "work"]),
        ("thread", ["RunTimeout"], ["in_thread", "work"]),
        ("process", ["RunTimeout"], []),
        ("async", ["RunTimeout"], ["on_loop", "sleep"]),
        *[("async", errors, ["on_loop", "work"])] * 2,
        ("async", ["RunTimeout"], ["on_loop", "sleep"]),
        *[("permanent", ["PermanentError"], ["permanent"])] * 25,
    ]
    for event in events:
        assert_has_only_own_data(event, logs_are_breadcrumbs=setup == "errors")
    assert "canary" not in done.stdout
    assert done.stdout.count("OSError('***')") >= len(events) - 1, "only the killed process's data is lost"
    assert done.stderr.count("ERROR handler failed: ValueError") == 3
    assert done.stderr.count("ERROR handler failed: run timeout") == 3
    assert "WARNING handler failed: OSError" in done.stderr
    assert "ERROR 5 more last attempts of permanent" in done.stderr
    assert "Exception in callback" not in done.stderr


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    "forks",
    [["ctypes.PyDLL(None).fork"], ["os.fork"], ["ctypes.PyDLL(None).fork", "os.fork", "os.fork"]],
    ids=["uwsgi", "gunicorn", "after a send"],
)
def test_tasks_are_sent_on_both_sides_of_a_fork(forks: list[str]) -> None:
    """uWSGI forks in C, and `gunicorn --preload` in Python."""
    Path("web.py").write_text(f"""if True:
        import ctypes, os
        from raftsched.client import Worker

        app = Worker(queues=["forks"])

        @app.task
        def work(): ...

        app.client
        for fork in [{", ".join(forks)}]:
            if fork() == 0:
                os.write(1, b"%d " % work.send().job_id)
                os._exit(0)
            os.wait()
            os.write(1, b"%d " % work.send().job_id)
    """)
    job_ids = run("web.py").stdout.split()
    assert len(set(job_ids)) == 2 * len(forks)
    with SyncClient() as client:
        assert {client.get(int(job_id), linearizable=True).handler for job_id in job_ids} == {"web.work"}


@pytest.mark.suite("long")
def test_a_child_inherits_no_lock_from_a_thread_that_encodes_arguments() -> None:
    Path("web.py").write_text("""if True:
        import os, threading
        from typing import Annotated
        from pydantic import AfterValidator
        from raftsched.client import Worker

        app, lock = Worker(), threading.Lock()
        locked, forking = threading.Event(), threading.Event()

        def initialize(value):
            with lock:
                locked.set()
                forking.wait()
            return value

        @app.task
        def work(value: Annotated[int, AfterValidator(initialize)]): ...

        os.register_at_fork(before=forking.set)
        threading.Thread(target=work.prepare, args=[1]).start()
        locked.wait()
        if os.fork() == 0:
            print("locked" if lock.locked() else "free", flush=True)
            os._exit(0)
        os.wait()
    """)
    assert run("web.py").stdout == "free\n"


@pytest.mark.suite("long")
def test_a_child_sends_although_it_was_forked_during_the_imports_of_a_first_send() -> None:
    Path("web.py").write_text(f"""if True:
        import faulthandler, os, sys, threading
        from raftsched.client import Worker

        app = Worker(queues=["forks"])
        importing, forking = threading.Event(), threading.Event()

        @app.task
        def work(): ...

        def pause_import(event, arguments):
            if event == "import" and arguments[0] == "pydantic":
                importing.set()
                forking.wait()

        sys.addaudithook(pause_import)
        os.register_at_fork(before=forking.set)
        threading.Thread(target=work.send).start()
        importing.wait()
        if os.fork() == 0:
            faulthandler.dump_traceback_later({DEADLINE_S}, exit=True)
            os.write(1, b"%d" % work.send().job_id)
            os._exit(0)
        os.wait()
    """)
    done = run("web.py")
    assert done.stdout.isdigit(), done.stderr


@pytest.mark.suite("long")
def test_a_worker_reloads_and_outlives_a_broken_file() -> None:
    source = "from raftsched.client import Worker\napp = Worker(queues=['reload'])\napp.task(name='v')(lambda: {})\n"
    module, log = Path("versions.py"), Path("log")
    module.write_text(source.format(1))
    command = [sys.executable, "-m", "raftsched.cli.main", "worker", "versions:app", "--reload"]
    with log.open("w") as output, subprocess.Popen(command, stderr=output) as worker, SyncClient() as client:
        try:
            assert client.wait_result(client.create("v", queue="reload"), 2 * DEADLINE_S) == b"1"
            module.write_text(source.format("("))
            until(lambda: "starts again when a file changes" in log.read_text(), "the failed start")
            module.write_text(source.format(2))
            assert client.wait_result(client.create("v", queue="reload"), 2 * DEADLINE_S) == b"2"
        finally:
            worker.send_signal(signal.SIGINT)
    assert worker.returncode == 0, log.read_text()
    assert log.read_text().count("stopping: no handler is running") == 2


@pytest.mark.parametrize("command", ["worker --shell --reload", "worker versions --reload", "dev --reload"])
def test_reloading_needs_an_application(command: str) -> None:
    result = CliRunner().invoke(main, command)
    assert (result.exit_code, "MODULE:APP" in result.output) == (2, True)
