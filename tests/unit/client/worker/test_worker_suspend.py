"""A worker whose machine was suspended counts that time against its leases."""

import asyncio

import pytest

from raftsched.client import Context, StopReason, Worker
from raftsched.common import system
from tests.unit.client.scripted_cluster import ScriptedCluster, serving


async def test_handlers_stop_after_a_long_suspend_without_a_message_from_the_cluster(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    real, asleep_s = system.total_suspended_s, 0.0
    monkeypatch.setattr(system, "total_suspended_s", lambda: real() + asleep_s)
    runs: list[Context] = []
    async with ScriptedCluster(ttl_ms=600_000) as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("long")
        async def long(context: Context) -> None:
            runs.append(context)
            if len(runs) == 1:
                await asyncio.Event().wait()

        async with serving(worker):
            (entry,) = cluster.add("long")
            await cluster.until(lambda: runs)
            cluster.renewing = False
            asleep_s += 400
            await cluster.until(lambda: "was suspended" in caplog.text)
            assert runs[0].stop_reason is None
            asleep_s += 400
            await cluster.until(lambda: runs[0].stop_reason is StopReason.LEASE_LOST)
            cluster.renewing = True
            await cluster.until(lambda: entry.state == "SUCCEEDED")
        assert len(runs) == 2
