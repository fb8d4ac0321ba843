"""Clients, workers and commands of one release work with nodes of another. Request ids survive an upgrade."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import (
    Client,
    Context,
    IdempotencyConflict,
    InvalidField,
    JobFailed,
    JobSpec,
    Node,
    NodeTooOld,
    RetryPolicy,
    WaitTimeout,
    Worker,
)
from raftsched.client.tasks.cancels import CancelByKey
from raftsched.client.transport.channels import ChannelPool
from raftsched.client.transport.target import Target
from raftsched.model.levels import HIGHEST
from raftsched.v1 import job_pb2
from tests.cluster.commands import command
from tests.cluster.processes import forked_output
from tests.released.caller import order
from tests.released.mixed import NEW, MixedCluster, each_release
from tests.released.releases import FIFTH, FIRST, FOURTH, PREVIOUS, Released
from tests.unit.api.jobs.create_forms import FORMS
from tests.unit.api.jobs.partial_updates import HOUR, check_partial_updates
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster

# Node 1 runs release 0.1.0, which keeps the cluster at level 1. Node 2 runs the code of this checkout.
NODES = {"old": [1], "new at the old level": [2], "both": [1, 2]}
NEW_CRON_FORMS = [
    "cron(0 8 ? * 2-6 *)",
    "0 12 * * ? *",
    "0 15 10 ? * 6L *",
    "0~30 4 * * *",
    "0 9 * * Monday",
    "rate(5 minutes)",
    "@every 2 weeks",
]

only_old = pytest.mark.parametrize("client", ["old"], indirect=True)
one_node = pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    with closing(MixedCluster(tmp_path_factory.mktemp("mixed"), nodes=2)) as cluster:
        cluster.install(1, FIRST.python)
        yield cluster.start()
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


@only_old
async def test_the_late_copy_of_an_update_that_changed_nothing_undoes_no_later_update(client: Client) -> None:
    job = await client.create("h", cron="0 9 1 1 *")
    await client.update(job.id, cron=job.cron, request_id="r")
    later = await client.update(job.id, cron="0 10 1 1 *")
    with pytest.raises(IdempotencyConflict):
        await client.update(job.id, cron=job.cron, request_id="r")
    assert await client.get(job.id) == later


async def test_a_new_worker_runs_jobs_whose_results_are_awaited(client: Client) -> None:
    queue = client.namespace
    worker = Worker(client.addresses, queues=[queue], concurrency=4)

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
        with pytest.raises(JobFailed):
            await client.wait_result(await client.create("echo", payload=bytes(70_000), **once), DEADLINE_S)
        with pytest.raises(WaitTimeout):
            await client.wait_result(foreign, 0)


@only_old
async def test_new_cron_forms_need_a_new_node_and_are_stored_in_the_old_form(
    client: Client, mixed: MixedCluster
) -> None:
    refusals = await asyncio.gather(*(client.create("h", cron=form) for form in NEW_CRON_FORMS), return_exceptions=True)
    async with Client([mixed.addresses[2]]) as new:
        for form, refusal in zip(NEW_CRON_FORMS, refusals, strict=True):
            assert isinstance(refusal, InvalidField), form
            assert "raftsched 0.2.0" in str(refusal)
            job = await new.create("h", cron=form)
            stored = JobSpec("h", cron=job.cron, every=job.every)
            ticks = await new.next_ticks(JobSpec("h", cron=form), after=job.create_time)
            assert await client.next_ticks(stored, after=job.create_time) == ticks
        with pytest.raises(InvalidField, match=r"raftsched 0\.2\.0"):
            await client.update(job.id, cron=NEW_CRON_FORMS[0])
        with pytest.raises(InvalidField) as mistake:
            await new.create("h", cron="61 * * * *")
        assert "raftsched" not in str(mistake.value)


async def test_a_field_that_the_old_node_lacks_is_dropped_or_names_its_release(mixed: MixedCluster) -> None:
    pool = ChannelPool(Target([mixed.addresses[1]]))

    async def create(**fields: object) -> job_pb2.Job:
        request = job_pb2.CreateJobRequest(job={"handler": "h", **fields})
        return (await pool.call(lambda stubs: stubs.jobs.CreateJob, request, timeout_s=DEADLINE_S)).job

    try:
        assert (await create(run_at={}, wait_reason="copied from a response")).id
        with pytest.raises(NodeTooOld) as refusal:
            await create(delay={"seconds": 5})
    finally:
        await pool.close()
    assert (refusal.value.field, refusal.value.metadata["release"]) == ("job.delay", "0.2.0")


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
        options = ("--tz=UTC", "--sync", f"--queue=host{number}")
        found = command("--json", "crontab", "import", tmp_path / "crontab", *options, nodes=nodes).document
        assert any("lack at_most_once" in note["reason"] for note in found["notes"])
        return [line["outcome"] for line in found["lines"]]

    assert sync("0~30 4 * * Monday /bin/true\n@yearly /a\n@yearly /b\n") == ["registered"] * 3
    assert sync("0~30 4 * * Monday /bin/true\n@monthly /a\n") == ["unchanged", "replaced", "cancelled"]
    assert str(FIRST) in command("cluster", "status", nodes=nodes).output


@one_node
@pytest.mark.parametrize("release", [FIRST, pytest.param(PREVIOUS, marks=pytest.mark.soak)], ids=str)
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
@each_release(by_default=(FIRST, FOURTH, PREVIOUS))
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


@one_node
@pytest.mark.soak
async def test_release_0_4_0_refuses_puts_and_reads_of_keys_by_name(cluster: MixedCluster) -> None:
    cluster.start_all(FOURTH.python)
    async with Client([cluster.addresses[1]]) as client:
        calls = client.put_keys({"a": b""}), client.get_key("a"), client.get_key("b")
        errors = await asyncio.gather(*calls, return_exceptions=True)
    assert [one.field for one in errors if isinstance(one, NodeTooOld)] == ["completions[0].put", *2 * ["read_only"]]


@one_node
@pytest.mark.soak
async def test_release_0_5_0_refuses_to_rehearse_a_cancel_and_keeps_the_job(cluster: MixedCluster) -> None:
    cluster.start_all(FIFTH.python)
    cluster.wait_level(5)
    async with Client([cluster.addresses[1]], timeout_s=DEADLINE_S) as client:
        job = await client.create("expire", key="trial", delay=3_600)
        cancel = CancelByKey(job_pb2.CancelJobsByKeyRequest(handler="expire", key="trial"))
        with pytest.raises(NodeTooOld, match=r"^dry_run"):
            await cancel.rehearse(client)
        assert await cancel.deliver(client) == (job.id,)


async def test_a_large_payload_is_refused_with_the_release_that_it_needs(client: Client) -> None:
    for size in (300_000, 4 << 20):
        with pytest.raises((InvalidField, NodeTooOld), match=r"0\.5\.0"):
            await client.create("echo", payload=bytes(size))


async def test_names_work_below_level_2(client: Client) -> None:
    job = await client.create("named", name="by name", cron="@yearly")
    assert (await client.update("by name", retry={"max_attempts": 7})).retry.max_attempts == 7
    assert [one async for one in client.backfills("by name")] == []
    assert (await client.cancel("by name")).id == job.id


@only_old
async def test_an_old_node_refuses_a_search_in_payloads_and_lists_without_previews(client: Client) -> None:
    job = await client.create("search.me", payload=b"4711", delay=3_600)
    for field in ("text", "payload_contains", "key"):
        where: Any = {field: "4711"}
        with pytest.raises(NodeTooOld, match=r"0\.5\.0"):
            await anext(client.list(**where))
    with pytest.raises(NodeTooOld, match=r"0\.6\.0"):
        await anext(client.list(arguments={"0": 4711}))
    assert job.id in [one.id async for one in client.list(payload_previews=True) if not one.payload_preview]


@one_node
def test_host_jobs_are_searched_for_on_a_node_of_0_5_0(cluster: MixedCluster) -> None:
    cluster.start_all(FIFTH.python)
    cluster.wait_level(FIFTH.level)
    nodes = [cluster.addresses[1]]
    command("job", "create", "digest", "--name=of a user", "--cron=@yearly", nodes=nodes)
    command("job", "create", "h", "--name=db1/a", "--queue=db1", "--label=host=db1", "--cron=@yearly", nodes=nodes)
    output = command("hosts", "--host-jobs", nodes=nodes).output
    assert ("db1/a" in output, "of a user" in output, "all jobs were searched" in output) == (True, False, True)
