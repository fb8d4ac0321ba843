"""Clients, workers and commands of one release work with nodes of another. Request ids survive an upgrade."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftsched.client import (
    Client,
    Context,
    IdempotencyConflict,
    JobFailed,
    JobSpec,
    Node,
    NodeTooOld,
    PermanentError,
    RetryPolicy,
    WaitTimeout,
    Worker,
)
from raftsched.common.version import VERSION
from raftsched.model.levels import HIGHEST
from tests.cluster.commands import command
from tests.cluster.processes import forked_output
from tests.released.caller import order
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import EIGHTH, FIRST, PREVIOUS, Released
from tests.unit.api.jobs.create_forms import FORMS
from tests.unit.api.jobs.partial_updates import HOUR, check_partial_updates
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster

# Node 1 runs the previous release, which keeps the cluster at its level. Node 2 runs the code of this checkout.
NODES = {"old": [1], "new at the old level": [2], "both": [1, 2]}

one_node = pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    with closing(MixedCluster(tmp_path_factory.mktemp("mixed"), nodes=2)) as cluster:
        cluster.install(1, PREVIOUS.python)
        cluster.start()
        cluster.wait_level(PREVIOUS.level)
        yield cluster
        cluster.wait_equal_digests()
        cluster.operate("verify")


@pytest.fixture(params=NODES)
async def client(mixed: MixedCluster, request: pytest.FixtureRequest) -> AsyncIterator[Client]:
    addresses = [mixed.addresses[number] for number in NODES[request.param]]
    async with Client(addresses, namespace=request.param.split()[0]) as opened:
        yield opened


async def create_in_every_form(client: Client) -> list[list[int]]:
    """Creates each of FORMS singly, in a batch and in a workflow.

    The client coalesces the concurrent single creates.
    """

    async def create(spec: JobSpec, key: str) -> list[int]:
        return [
            (await client.create_spec(spec, request_id=key)).id,
            *await client.create_many([spec, *FORMS], request_id=key),
            (await client.create_workflow([Node("a", spec), Node("b", spec)], request_id=f"workflow {key}")).id,
        ]

    return await asyncio.gather(*(create(spec, str(number)) for number, spec in enumerate(FORMS)))


async def test_a_repeated_create_gives_the_same_jobs(client: Client) -> None:
    assert await create_in_every_form(client) == await create_in_every_form(client)
    await client.create("h", delay=HOUR, request_id="r")
    with pytest.raises(IdempotencyConflict):
        await client.create("h", delay=2 * HOUR, request_id="r")


@pytest.mark.parametrize("numbers", [(1, 2), (2, 1)])
async def test_a_create_is_repeated_on_a_node_of_the_other_release(mixed: MixedCluster, numbers: tuple) -> None:
    responses = []
    for number in numbers:
        async with Client([mixed.addresses[number]], namespace=f"first-on-{numbers[0]}") as client:
            responses.append(await create_in_every_form(client))
    assert responses[0] == responses[1]


async def test_an_update_keeps_the_parts_that_it_does_not_name(client: Client) -> None:
    await check_partial_updates(client)


async def test_a_repeated_update_is_recognised_though_the_node_rewrote_its_expression(client: Client) -> None:
    job = await client.create("h", cron="0 9 1 1 *", time_zone="Asia/Tokyo")
    job = await client.update(job.id, cron="H  3 1 1 *", request_id="r")
    for _ in range(2):
        assert await client.update(job.id, cron="H  3 1 1 *", request_id="r") == job
        with pytest.raises(IdempotencyConflict):
            await client.update(job.id, cron="0 4 1 1 *", request_id="r")


async def test_a_new_worker_runs_jobs_whose_results_are_awaited(client: Client) -> None:
    queue = client.namespace
    worker = Worker(client.addresses, namespace=client.namespace, queues=[queue], concurrency=4)

    @worker.handler("echo")
    async def echo(_context: Context, payload: bytes) -> bytes:
        # This is long enough for a worker without free slots to withdraw its credit.
        await asyncio.sleep(0.06)
        return payload

    once = {"queue": queue, "retry": RetryPolicy(max_attempts=1)}
    async with serving(worker):
        foreign = await client.create("of.another.service", **once)
        payloads = [bytes([number]) * 40_000 for number in range(12)]
        jobs = await asyncio.gather(*(client.create("echo", payload=one, delay=0.1, **once) for one in payloads))
        assert [await client.wait_result(job, DEADLINE_S) for job in jobs] == payloads
        with pytest.raises(WaitTimeout):
            await client.wait_result(foreign, 0)


async def test_a_new_worker_runs_no_job_of_another_namespace(client: Client) -> None:
    queue, ran = f"shared-{client.namespace}", []
    worker = Worker(client.addresses, namespace=client.namespace, queues=[queue])
    worker.handler("note")(lambda context: ran.append(context.namespace))
    foreign = await client.create("note", queue=queue, namespace="production")
    async with serving(worker):
        for _ in range(5):
            await client.wait_result(await client.create("note", queue=queue), DEADLINE_S)
    assert ran == [client.namespace] * 5
    owner = Worker(client.addresses, namespace="production", queues=[queue])
    owner.handler("note")(lambda context: context.attempt)
    async with serving(owner):
        assert await client.wait_result(foreign, DEADLINE_S) == b"1"


@one_node
async def test_a_field_that_an_earlier_release_lacks_is_named(cluster: MixedCluster) -> None:
    cluster.start_all(EIGHTH.python)
    async with Client([cluster.addresses[1]]) as client:
        with pytest.raises(NodeTooOld, match=f"upgrade the nodes to raftsched {VERSION}") as refusal:
            await anext(client.audit(exclude_creates=True))
    assert (refusal.value.field, refusal.value.metadata["release"]) == ("filter.exclude_creates", VERSION)


@one_node
async def test_a_node_of_an_older_release_is_refused_instead_of_getting_a_part_of_a_request(
    cluster: MixedCluster,
) -> None:
    cluster.start_all(FIRST.python)
    async with Client([cluster.addresses[1]]) as client:
        task = Worker(client.addresses, send_timeout=DEADLINE_S).task(name="h")(lambda: None)
        calls = [client.create("h", key="k") for _ in range(3)]
        calls += [client.create_many([JobSpec("h"), JobSpec("h", key="k")]), task.using(key="k").asend()]
        refusals = await asyncio.gather(*calls, return_exceptions=True)
        assert [type(one) for one in refusals] == [NodeTooOld] * 5
        assert [one async for one in client.list(linearizable=True)] == []
    assert str(FIRST) in cluster.operate("status")


@one_node
def test_the_refusal_of_a_cluster_with_a_pinned_level_reaches_the_user(cluster: MixedCluster, tmp_path: Path) -> None:
    cluster.start_all(EIGHTH.python, "--upgrade-hold")
    (tmp_path / "crontab").write_text("@daily /bin/true\n")
    arguments = "crontab", "import", tmp_path / "crontab", "--tz=UTC", "--queue=db1", "--user=ann"
    output = " ".join(command(*arguments, nodes=[cluster.addresses[1]], exit_code=None).output.split())
    assert ("NODE_TOO_OLD" in output, "hold = true" in output) == (True, True), output


@pytest.mark.parametrize("number", [1, 2])
def test_new_commands_work_at_the_old_level(mixed: MixedCluster, number: int, tmp_path: Path) -> None:
    nodes = [mixed.addresses[number]]

    def job(*arguments: object) -> dict:
        return command("--json", "job", *arguments, nodes=nodes).document

    later = ("create", "h", "--run-at=in 5m", f"--request-id=later {number}")
    assert job(*later)["id"] == job(*later)["id"]
    series = job("create", "h", "--cron=0 9 * * *", "--tz=Asia/Tokyo")["id"]
    assert job("update", series, "--cron=0 10 * * *")["time_zone"] == "Asia/Tokyo"

    def sync(crontab: str) -> list[str]:
        (tmp_path / "crontab").write_text(crontab)
        options = ("--tz=UTC", "--user=ann", "--sync", f"--queue=host{number}")
        found = command("--json", "crontab", "import", tmp_path / "crontab", *options, nodes=nodes).document
        return [line["outcome"] for line in found["lines"]]

    assert sync("0~30 4 * * Monday /bin/true\n@yearly /a\n@yearly /b\n") == ["registered"] * 3
    assert sync("0~30 4 * * Monday /bin/true\n@monthly /a\n") == ["unchanged", "replaced", "cancelled"]
    assert str(PREVIOUS) in command("cluster", "status", nodes=nodes).output


async def test_the_command_line_lists_a_dead_letter_as_failed(client: Client) -> None:
    queue = f"failing-{client.namespace}"
    worker = Worker(client.addresses, namespace=client.namespace, queues=[queue])

    @worker.handler("fail")
    async def fail(_context: Context) -> None:
        raise PermanentError("no")

    async with serving(worker):
        job = await client.create("fail", queue=queue)
        with pytest.raises(JobFailed):
            await client.wait_result(job.id, timeout=DEADLINE_S)
    options = ("--last=failed", f"--queue={queue}", f"--namespace={client.namespace}")
    listed = await asyncio.to_thread(command, "--json", "job", "list", *options, nodes=client.addresses)
    assert [one["id"] for one in listed.document["jobs"]] == [job.id]


@one_node
async def test_a_create_is_repeated_after_the_level_has_risen(cluster: MixedCluster, release: Released) -> None:
    cluster.start_all(release.python)
    cluster.wait_level(release.level)
    async with Client([cluster.addresses[1]]) as client:
        created = await create_in_every_form(client)
        begun = JobSpec("h", every=HOUR, start=timedelta(seconds=2))
        job = await client.create_spec(begun, request_id="begun")
        cluster.replace(1, NEW)
        cluster.wait_level(HIGHEST)
        assert await create_in_every_form(client) == created
        until(lambda: datetime.now(UTC) > job.next_run_time, "the first tick is due")
        cluster.wait_caught_up()
        assert (await client.create_spec(begun, request_id="begun")).id == job.id
        # Jobs of the new level are compared exactly.
        await client.create("h", delay=HOUR, request_id="r")
        with pytest.raises(IdempotencyConflict):
            await client.create("h", delay=HOUR + timedelta(seconds=30), request_id="r")


@one_node
def test_an_old_worker_and_old_commands_work_at_the_new_level(cluster: MixedCluster, release: Released) -> None:
    def old_command(*arguments: object) -> dict:
        program = release.python, "-m", "raftsched.cli.main"
        return json.loads(forked_output(*program, "--json", *arguments, f"--node={cluster.addresses[1]}"))

    cluster.start_all(NEW)
    cluster.wait_level(HIGHEST)
    worker = cluster.start_worker("old", python=release.python)
    payload = json.dumps(order("retried", failures=1))
    job_id = old_command("job", "create", "record", "--cron=0 9 1 1 *", f"--payload={payload}")["id"]
    assert old_command("job", "update", job_id, "--every=1s")["cron"] is None
    until(lambda: any(run.completed and run.attempt == 2 for run in cluster.runs()), "a retry succeeds")
    assert worker.terminate() == 0
    assert "SUCCEEDED" in str(old_command("job", "history", job_id))
