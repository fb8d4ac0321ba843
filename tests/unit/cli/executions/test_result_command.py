"""What `execution result` shows on a terminal."""

import pty
from contextlib import redirect_stdout
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from raftsched import App
from raftsched.cli.main import main
from raftsched.testing import LocalCluster
from tests.unit.cli import flows

cluster = flows.cluster


def test_a_terminal_shows_a_result_without_its_trailer(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    app = App()

    @app.task
    def opening() -> datetime:
        return datetime(2030, 1, 1, 9, tzinfo=ZoneInfo("Asia/Tokyo"))

    cluster.add_worker(app)
    job_id = opening.send().job_id
    cluster.run_until_idle()
    monkeypatch.setenv("RAFTSCHED_NODES", flows.ADDRESS)
    keyboard, terminal = pty.openpty()
    with open(keyboard, "rb", buffering=0) as user, open(terminal, "w") as screen:
        with redirect_stdout(screen), pytest.raises(SystemExit):
            main(["execution", "result", str(cluster.client.get(job_id).last_execution_id)])
        print(end="\0", file=screen, flush=True)
        shown = b""
        while not shown.endswith(b"\0"):
            shown += user.read(4096)
    assert shown == b'"2030-01-01T09:00:00+09:00"\r\n\0'
