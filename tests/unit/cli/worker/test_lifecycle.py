"""A worker's start, recycling and graceful stop, against a real node."""

import shutil
import signal
import socket
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import Execution, InvalidField, SyncClient, Worker
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, until

COMMAND = (sys.executable, "-m", "raftsched", "worker")
APP = "long_jobs_app:app"


class Queue:
    """A queue that no other test uses."""

    def __init__(self, client: SyncClient, node: str) -> None:
        self.client, self.node, self.name = client, node, uuid.uuid4().hex

    def send(self, handler: str, payload: Any = None) -> int:
        payload = {} if payload is None else payload
        return self.client.create(handler, queue=self.name, run_at=datetime.now(UTC), payload=payload).id

    def execution(self, job_id: int) -> Execution:
        (found,) = until(lambda: list(self.client.find_executions(job=job_id)), "the execution")
        return self.client.get_execution(found.id, linearizable=True)

    def succeeded(self, job_id: int) -> Execution:
        until(lambda: self.execution(job_id).state == "SUCCEEDED", "the success")
        return self.execution(job_id)

    @contextmanager
    def worker(self, *arguments: str) -> Iterator[None]:
        """Runs a worker, and stops it gracefully at the end."""
        command = [*COMMAND, *arguments, "--node", self.node, "--queue", self.name]
        with subprocess.Popen(command, cwd=Path(__file__).parent) as process:
            try:
                yield
                process.terminate()
                assert process.wait(DEADLINE_S) == 0
            finally:
                process.kill()


@pytest.fixture
def queue(cli: CommandLine) -> Iterator[Queue]:
    with SyncClient([cli.nodes]) as client:
        yield Queue(client, cli.nodes)


def assert_released(execution: Execution) -> None:
    (attempt,) = execution.attempts
    assert (attempt.outcome, attempt.error_class, execution.lost_leases) == ("SNOOZED", "raftsched.Shutdown", 0)


@pytest.mark.suite("long")
@pytest.mark.parametrize("options", [(), pytest.param(("--reload",), marks=pytest.mark.soak)])
def test_every_kind_of_handler_sees_the_drain(queue: Queue, options: tuple[str, ...]) -> None:
    jobs = [queue.send(handler) for handler in ("async", "thread", "process")]
    with queue.worker(APP, "--grace", "1h", *options):
        until(lambda: all(queue.execution(job).progress for job in jobs), "all have begun")
    assert [queue.execution(job).progress.value for job in jobs] == [True] * 3


@pytest.mark.suite("long")
def test_handlers_that_outlast_the_grace_are_released_with_their_progress_and_output(queue: Queue) -> None:
    jobs = [queue.send(f"endless.{kind}") for kind in ("async", "thread", "process")]
    with queue.worker(APP, "--grace", "1ms"):
        until(lambda: all(queue.execution(job).progress for job in jobs), "all have begun")
    for job, progress in zip(jobs, ("cleaned up", "waiting", "waiting"), strict=True):
        assert_released(execution := queue.execution(job))
        assert (execution.progress.value, execution.attempts[0].output) == (progress, "begun\n")


@pytest.mark.soak
def test_a_shell_command_is_released(queue: Queue) -> None:
    job = queue.send("shell.run", {"command": "exec sleep 600"})
    with queue.worker("--shell", "--grace", "1ms"):
        until(lambda: queue.execution(job).state == "RUNNING", "the start")
    assert_released(queue.execution(job))


@pytest.mark.soak
def test_an_http_request_is_released(queue: Queue) -> None:
    job = queue.send("slow")
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        queue.worker("--http", f"http://127.0.0.1:{silent.getsockname()[1]}/", "--grace", "1ms"),
    ):
        until(lambda: queue.execution(job).state == "RUNNING", "the start")
    assert_released(queue.execution(job))


@pytest.mark.suite("long")
def test_a_process_is_recycled_at_either_limit_and_no_job_fails(queue: Queue) -> None:
    with queue.worker(APP, "--max-jobs-per-process", "3", "--max-memory", "200MiB"):
        done = [queue.succeeded(queue.send("leak", leaked_mib)) for leaked_mib in (1, 1, 1, 1, 200, 1)]
        pids = [int(queue.client.get_result(execution.id)) for execution in done]
        assert [pids.index(pid) for pid in pids] == [0, 0, 0, 3, 3, 5]
        until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in pids[:5]), "the old processes are gone")
    assert [[attempt.output for attempt in execution.attempts] for execution in done] == [["leaking\n"]] * 6


@pytest.mark.soak
def test_a_stopping_worker_lets_a_recycled_process_exit(queue: Queue, tmp_path: Path) -> None:
    job = queue.send("flush_at_exit", str(tmp_path / "flushed"))
    with queue.worker(APP, "--max-jobs-per-process", "1"):
        until(lambda: queue.execution(job).progress, "the start")
    assert (tmp_path / "flushed").exists()


@pytest.mark.parametrize(
    ("field", "value"),
    [("max_memory", 512_000), ("max_memory", "512"), ("max_jobs_per_process", 0), ("stuck_after", 0)],
)
def test_a_bad_limit_is_refused(field: str, value: Any) -> None:
    with pytest.raises(InvalidField) as raised:
        Worker(**{field: value})
    assert raised.value.field == field


@contextmanager
def running(worker: Worker, queue: Queue) -> Iterator[None]:
    """Runs the worker in a thread, and waits until it has run a first task."""
    worker.task(name="first", queue=queue.name)(lambda: None)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        queue.succeeded(queue.send("first"))
        yield
    finally:
        worker.stop()
        thread.join()


def test_a_limit_without_handler_processes_is_warned_of(queue: Queue, caplog: pytest.LogCaptureFixture) -> None:
    with running(Worker([queue.node], max_memory="1GiB"), queue):
        assert "max_memory has no effect" in caplog.text


def test_a_task_that_is_defined_late_gets_its_queue_and_its_schedule(queue: Queue) -> None:
    worker, ran = Worker([queue.node], namespace=queue.name), threading.Event()
    # `running` sends a job in the default namespace.
    worker.namespace = "*"
    with running(worker, queue):
        worker.task(name="late", queue=f"{queue.name}-late", every=1, max_runs=1)(ran.set)
        assert ran.wait(DEADLINE_S)


@pytest.mark.suite("long")
@pytest.mark.parametrize(("calendars", "output"), [([], "nightly: created\n"), (["unknown"], "")])
def test_register_schedules_exits_and_fails_if_it_cannot_register(
    queue: Queue, tmp_path: Path, calendars: list[str], output: str
) -> None:
    (tmp_path / "shop.py").write_text(
        f"from raftsched import Worker\napp = Worker(namespace={queue.name!r})\n"
        f"app.task(name='nightly', cron='0 3 * * *', calendars={calendars})(lambda: None)\n"
    )
    command = [*COMMAND, "shop:app", "--register-schedules", "--node", queue.node]
    ended = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_S, check=False)
    assert (ended.stdout, ended.returncode == 0) == (output, bool(output))


@pytest.mark.suite("long")
def test_pid_1_ends_at_sigterm_while_it_imports_the_application(tmp_path: Path) -> None:
    unshare = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("needs PID namespaces")
    (tmp_path / "shop.py").write_text("import signal\nsignal.raise_signal(signal.SIGTERM)\n")
    ended = subprocess.run([*unshare, *COMMAND, "shop:app"], cwd=tmp_path, timeout=DEADLINE_S, check=False)
    assert ended.returncode == 128 + signal.SIGTERM
