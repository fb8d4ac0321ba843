"""A real node ejects a broken worker of every SDK, and readmits it after its repair."""

from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec, RetryPolicy
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.waiting import DEADLINE_S, eventually


@rule("W7")
@pytest.mark.soak
@pytest.mark.cluster
async def test_a_broken_worker_gets_only_probes_until_it_is_repaired(
    worker: list[str], language: str, node: str, tmp_path: Path
) -> None:
    name, database, gate = f"ejection-{language}", tmp_path / "database", tmp_path / "gate"
    spec = JobSpec("need", queue=name, retry=RetryPolicy(max_attempts=9, initial_backoff=timedelta(milliseconds=10)))
    async with (
        Client([node], namespace=name, timeout_s=DEADLINE_S) as client,
        running(worker, [node], QUEUE=name, NAMESPACE=name, SLOTS="1", NEEDS=str(tmp_path)) as healthy,
    ):

        async def are_ejected(*handlers: str) -> bool:
            """Whether the broken worker is ejected for exactly these handlers, and the healthy one for none."""
            # Workers are listed by session id, so the healthy one, which has registered first, comes first.
            return [one.ejected_handlers async for one in client.workers(queue=name)] == [(), handlers]

        async def have_succeeded() -> bool:
            return {one.state async for one in client.find_executions(handler="need")} == {"SUCCEEDED"}

        # The healthy worker stays full, so only the ejection keeps the backlog from the broken one.
        await client.create("hold", queue=name, payload=str(gate))
        await eventually(lambda: healthy.lines, "the handler's start")
        await client.create_many([spec] * 60)
        async with running(worker, [node], QUEUE=name, NAMESPACE=name, NEEDS=str(database)) as broken:
            await eventually(lambda: are_ejected("need"), "the ejection", every_s=0.1)
            assert len(broken.lines) <= 20
            database.touch()
            await eventually(have_succeeded, "the success of all jobs", every_s=0.1)
            assert await are_ejected()
