"""What becomes of commands when their worker is killed, frozen or restarted, against a real node."""

import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftsched.cli.worker.background_drain import continue_in_child
from raftsched.client import SyncClient, Worker
from raftsched.client.worker.session_records import SessionRecords, create_blank_anywhere
from raftsched.common import system
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, until

# Once it may go on, the command writes more than a pipe takes.
GATED = "echo $$ > new; mv new pid; until [ -e go ]; do sleep 0.05; done; head -c 200000 /dev/zero && echo >> ends"


class Host:
    """Workers that share a queue and a state directory."""

    def __init__(self, client: SyncClient, node: str, directory: Path) -> None:
        self.client, self.node, self.directory, self.queue = client, node, directory, uuid.uuid4().hex
        self.workers: list[subprocess.Popen[bytes]] = []

    def start_worker(self, *options: str) -> subprocess.Popen[bytes]:
        where = ("--node", self.node, "--queue", self.queue, "--state-dir", str(self.directory))
        self.workers.append(
            subprocess.Popen([sys.executable, "-m", "raftsched", "worker", "--shell", *where, *options])
        )
        return self.workers[-1]

    def send(self, command: str, **settings: object) -> int:
        payload = {"command": command, "env": {"HOME": str(self.directory)}}
        return self.client.create("shell.run", queue=self.queue, payload=payload, **settings).id

    def states(self, job: int) -> list[str]:
        return [one.state for one in self.client.executions(job)]

    def wait_for(self, job: int, state: str) -> None:
        until(lambda: self.states(job) == [state], state)

    def command(self) -> psutil.Process:
        until((self.directory / "pid").exists, "the command's start")
        return psutil.Process(int((self.directory / "pid").read_text()))


@pytest.fixture
def host(cli: CommandLine, tmp_path: Path) -> Iterator[Host]:
    with SyncClient([cli.nodes], timeout_s=DEADLINE_S) as client:
        yield (host := Host(client, cli.nodes, tmp_path))
    (tmp_path / "go").touch()
    for worker in host.workers:
        worker.kill()
        worker.wait()


@pytest.mark.suite("long")
def test_an_at_most_once_command_outlives_its_worker_and_then_frees_its_job(host: Host) -> None:
    first, job = host.start_worker(), host.send(GATED, at_most_once=True)
    host.command()
    first.kill()
    host.start_worker()
    host.wait_for(host.send("true"), "SUCCEEDED")
    assert host.states(job) == ["RUNNING"]
    (host.directory / "go").touch()
    host.wait_for(job, "DEAD_LETTER")
    assert (host.directory / "ends").read_text() == "\n"


@pytest.mark.suite("long")
def test_a_restart_lets_the_command_finish_in_the_background(host: Host) -> None:
    parent, job = host.start_worker("--drain-in-background", "--grace=1h"), host.send(GATED)
    host.command()
    parent.terminate()
    assert parent.wait(DEADLINE_S) == 0
    (host.directory / "go").touch()
    host.wait_for(job, "SUCCEEDED")
    until(lambda: not any((host.directory / "sessions").iterdir()), "the worker's end")


@pytest.mark.suite("long")
def test_a_bad_line_is_reported_until_it_is_fixed_and_stops_no_command(
    host: Host, capfd: pytest.CaptureFixture[str]
) -> None:
    (shared := host.directory / "shared").write_text("a typo")
    host.start_worker(f"--env-file={shared}", f"--user-env-dir={host.directory}")
    host.wait_for(host.send("true"), "SUCCEEDED")
    (host.directory / "ann.env").write_text("A=b\nB=c\\d")
    until(lambda: "ann.env: line 2" in capfd.readouterr().err, "the warning")

    def reported() -> str:
        return "".join(one.error for one in host.client.health().problems if one.kind == "WORKER_WARNING")

    until(lambda: "shared: line 1" in reported(), "the first problem")
    shared.write_text("")
    until(lambda: "ann.env: line 2" in reported() and "shared" not in reported(), "the second problem")
    (host.directory / "ann.env").unlink()
    until(lambda: not reported(), "the problem's end")


def test_pid_1_drains_in_the_foreground(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getpid", lambda: 1)
    monkeypatch.setattr(system, "fork", lambda: pytest.fail("the exit of PID 1 would kill the child and its commands"))
    continue_in_child(Worker(["127.0.0.1:1"]))


@pytest.mark.soak
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_an_ordinary_command_ends_before_its_next_attempt(host: Host, number: int) -> None:
    check = "[ -e pid ] && { kill -0 $(cat pid) && touch overlap; exit 0; }"
    first, job = host.start_worker(), host.send(f"{check}; trap '' TERM; {GATED}")
    host.command()
    first.send_signal(number)
    host.start_worker()
    host.wait_for(job, "SUCCEEDED")
    assert not (host.directory / "overlap").exists()


def test_a_blank_record_needs_no_home_and_keeps_its_lock_from_session_to_session(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    blank = create_blank_anywhere()
    records = SessionRecords(directory := blank.path.parent.parent, "cluster", ["a:1"], ["celery"])
    for session in (7, 8):
        records.assign(blank, session)
        assert records.take_abandoned() is None
    blank.unlock()
    taken = records.take_abandoned()
    assert (taken.session, directory.parent) == (8, tmp_path)
    taken.unlock()
    directory.chmod(0o777)
    with pytest.raises(PermissionError):
        create_blank_anywhere()


def test_a_record_is_abandoned_only_without_its_lock_and_its_commands(tmp_path: Path) -> None:
    records = SessionRecords(tmp_path, "cluster", ["a:1"], ["db1"])
    record = records.create(7)
    assert records.take_abandoned() is None
    record.unlock()
    for other in (("other", ["a:1"], ["db1"]), ("cluster", ["b:1"], ["db1"]), ("cluster", ["a:1"], ["db2"])):
        assert SessionRecords(tmp_path, *other).take_abandoned() is None
    (running := record.path / f"{system.boot_id()}.{os.getpgrp()}").touch()
    assert records.take_abandoned() is None
    running.rename(record.path / f"earlier-boot.{os.getpgrp()}")
    taken = records.take_abandoned()
    assert (taken.session, records.take_abandoned()) == (7, None)
    taken.unlock()
