"""SIGHUP never stops a worker or an execution."""

from pathlib import Path

import pytest

from tests.unit.client.programs import WORKER_COMMAND, program
from tests.unit.client.scripted_cluster import ScriptedCluster

SOURCE = """
    import os, signal
    from raftsched.client import Worker
    {at_import}
    app = Worker(processes=1)

    @app.handler("hang_up", process=True)
    def hang_up(context):
        for pid in (os.getppid(), os.getpid()):
            os.kill(pid, signal.SIGHUP)
"""


@pytest.mark.suite("long")
async def test_sighup_at_the_start_and_during_an_execution_ends_nothing(tmp_path: Path) -> None:
    source = SOURCE.format(at_import="signal.raise_signal(signal.SIGHUP)")
    async with ScriptedCluster() as cluster, program(tmp_path, cluster.addresses, source, WORKER_COMMAND) as worker:
        (entry,) = cluster.add("hang_up")
        await cluster.until(lambda: cluster.all_messages("ack") or entry.errors)
        assert not entry.errors
        worker.process.terminate()
        assert await worker.exit_code() == 0
        assert "SIGHUP: reading the TLS files again" in worker.err


@pytest.mark.suite("long")
async def test_the_applications_own_handler_stays(tmp_path: Path) -> None:
    source = SOURCE.format(at_import="signal.signal(signal.SIGHUP, lambda *_: os.write(1, b'own'))")
    async with ScriptedCluster() as cluster, program(tmp_path, cluster.addresses, source, WORKER_COMMAND) as worker:
        cluster.add("hang_up")
        await cluster.until(lambda: cluster.all_messages("ack"))
        worker.process.terminate()
        assert await worker.exit_code() == 0
        assert (worker.out.count("own"), "SIGHUP" in worker.err) == (2, False)
