"""Clients keep waiting for a result while a replay can still produce it, on a real node."""

import asyncio
import urllib.request
from datetime import timedelta

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftsched.client import Client, Context, JobSpec, Node, PermanentError, Retention, Worker
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster


async def rpc_count(http_url: str) -> float:
    """Returns the number of RPCs that the node has served, from its metrics."""

    def scrape() -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{http_url}/metrics", timeout=DEADLINE_S) as response:
            return response.read().decode()

    families = text_string_to_metric_families(await asyncio.to_thread(scrape))
    return sum(sample.value for family in families if family.name == "raftsched_rpcs" for sample in family.samples)


@rule("C8")
async def test_a_wait_continues_while_an_upstream_is_replayed(sdk: list[str], node: str) -> None:
    worker, is_fixed = Worker([node], queues=["waits"]), False

    @worker.handler("step")
    async def step(_context: Context, _payload: bytes) -> str:
        if not is_fixed:
            raise PermanentError("broken")
        return "done"

    async with Client([node], timeout_s=DEADLINE_S) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(worker.serve())
        steps = [Node("a", JobSpec("step", queue="waits")), Node("b", JobSpec("step", queue="waits"), depends_on=["a"])]
        ids = (await client.create_workflow(steps)).job_ids
        wait = [*sdk, "wait", str(ids["b"])]
        assert await output(wait, [node]) == ["error JOB_FAILED"]

        is_fixed = True
        await client.pause_queue("waits")
        await client.replay([(await client.get(ids["a"])).last_execution_id])
        http_url = (await client.status()).nodes[0].http_url
        before = await rpc_count(http_url)
        async with running(wait, [node]) as program:

            async def has_polled_or_ended() -> bool:
                return bool(program.lines) or await rpc_count(http_url) > before

            # The first response shows the replay. The long poll that follows is counted only when it ends.
            await eventually(has_polled_or_ended, "a poll of the job", every_s=0.1)
            await client.resume_queue("waits")
            await program.exit_code()
        worker.stop()
    assert program.lines == ["done"]


@rule("C8")
async def test_a_wait_knows_a_removed_success(sdk: list[str], node: str) -> None:
    worker = Worker([node], queues=["removed"])
    worker.handler("echo")(lambda _context, payload: payload or None)

    async with Client([node], timeout_s=DEADLINE_S) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(worker.serve())
        brief = Retention(max_age=timedelta(seconds=1))
        jobs = [await client.create("echo", payload=one, queue="removed", retention=brief) for one in (b"", b"value")]

        async def is_removed() -> bool:
            summaries = [(await client.explain(job.id)).summary for job in jobs]
            return all("removed its record" in one for one in summaries)

        await eventually(is_removed, "the jobs' removal")
        assert ["".join(await output([*sdk, "wait", str(job.id)], [node])) for job in jobs] == ["", "removed"]
        worker.stop()
