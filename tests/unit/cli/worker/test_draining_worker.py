"""`cluster status` shows a worker that is draining and still runs a handler."""

import threading

from raftsched.client import SyncClient, Worker
from tests.unit.cli.conftest import CommandLine
from tests.waiting import DEADLINE_S, until


def test_cluster_status_shows_a_draining_worker(cli: CommandLine) -> None:
    def draining() -> list[bool]:
        with SyncClient([cli.nodes]) as client:
            return [one.draining for one in client.status(linearizable=True).workers if one.name == "slow"]

    began, release = threading.Event(), threading.Event()
    worker = Worker([cli.nodes], queues=["draining"], name="slow")
    worker.handler("wait")(lambda _context: began.set() or release.wait(DEADLINE_S))
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        cli.text("job", "create", "wait", "--queue", "draining")
        assert began.wait(DEADLINE_S)
        assert draining() == [False]
        worker.stop()
        until(lambda: draining() == [True], "the mark")
        assert "(draining)" in cli.text("cluster", "status")
    finally:
        release.set()
        worker.stop()
        thread.join()
