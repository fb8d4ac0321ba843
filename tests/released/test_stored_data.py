"""The data directories and backups of every release open without loss, and keep working at the highest level."""

import asyncio
import json
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from raftsched.client import Client, ExecutionState, InvalidField, JobState, KeyWrite, LimitScope, Role, Task, Worker
from raftsched.model import levels
from tests.cluster.commands import command
from tests.released import stored
from tests.released.mixed import NEW, MixedCluster, each_release
from tests.released.releases import FIRST, PREVIOUS, RELEASES, Released
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def _keep_history(cluster: MixedCluster) -> None:
    """The default retention would remove parts of the fixtures as they grow old."""
    for number in cluster.nodes:
        cluster.configure(number, '[retention]\nmax_age = "3650d"\naudit_age = "0s"\n')


# Breakable links route peer traffic to this test's ports, whatever addresses the recorded membership has.
@pytest.mark.parametrize("cluster", [{"breakable_links": True}], indirect=True)
@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_data_directories_of_killed_nodes_open_without_loss(
    release: Released, cluster: MixedCluster, tmp_path: Path
) -> None:
    directories = release.extract("data", tmp_path)
    for number in cluster.nodes:
        shutil.move(directories / f"node-{number}", cluster.data_dir(number))
    cluster.start_all(NEW)
    require_intact(release.document("facts"), cluster)


# A backup has the same rows as its release's data directories.
@each_release(by_default=(FIRST, PREVIOUS))
def test_a_backup_is_restored_without_loss(release: Released, cluster: MixedCluster, tmp_path: Path) -> None:
    backup = tmp_path / "cluster.backup"
    backup.write_bytes(release.unpacked("cluster.backup"))
    for number in cluster.nodes:
        command("restore", backup, "--data", cluster.data_dir(number), "--id", number, "--cluster-id=restored")
    cluster.start_all(NEW, "--cluster-id=restored")
    facts = release.document("facts")
    # A restore invalidates all positions in the change feed, so the events are not compared.
    facts["found"].pop("events", None)
    require_intact(facts, cluster)


def require_intact(facts: dict, cluster: MixedCluster) -> None:
    if "level 9" in facts["ids"]:
        # As the changelog of 3.0.0 announces, an execution that was cancelled during a wait shows no end.
        facts["found"]["executions: is cleaning up"][0]["end_time"] = None
        facts["found"]["occurrences: is cleaning up"][0]["execution"]["end_time"] = None
    cluster.wait_level(levels.HIGHEST)
    asyncio.run(_read_and_resume(facts, list(cluster.addresses.values())))
    cluster.wait_equal_digests()


async def _read_and_resume(facts: dict, addresses: list[str]) -> None:
    async with Client(addresses) as client, asyncio.timeout(2 * DEADLINE_S):
        assert stored.differences(facts["found"], await stored.read(client, facts["ids"]), "") == []
        for execution in (one["execution"] for one in facts["found"]["dead letters"]):
            if group := execution.get("failure_group"):
                assert execution["id"] in [one.id async for one in client.find_executions(failure_group=group)]
        await _search_and_explain(client, facts["ids"]["jobs"], facts["ids"]["workflows"])
        # The stored workflow waits for a worker of this queue.
        app = Worker(addresses, queues=["unserved", "default"])
        app.handler("ok")(stored.ok)
        app.handler("traced")(stored.traced)
        app.handler("parent")(stored.parent)
        for handler in (stored.flow, stored.resumed, stored.detailed, stored.undone, stored.loops):
            app.handler(handler.__name__)(handler)
        remind = stored.reminders(app)
        serving = asyncio.create_task(app.serve())
        workflow = facts["ids"]["workflows"]["once"]

        async def has_succeeded() -> bool:
            return {node.job.state async for node in client.workflow(workflow)} == {JobState.SUCCEEDED}

        await eventually(has_succeeded, "the stored workflow has succeeded", every_s=0.25)
        if traced := facts["ids"]["jobs"].get("traced"):
            assert stored.TRACE_ID in json.loads(await client.wait_result(traced))["traceparent"]
        if "level 4" in facts["ids"]:
            await _resume_level_4(client, facts["ids"]["jobs"], facts["ids"]["level 4"])
        if "level 5" in facts["ids"]:
            await _resume_level_5(client, facts["ids"]["jobs"], facts["ids"]["level 5"])
        if "level 6" in facts["ids"]:
            await _resume_level_6(client, facts["ids"]["jobs"])
        if "level 7" in facts["ids"]:
            await _resume_level_7(client, remind, facts["ids"]["jobs"], facts["ids"]["level 7"])
        if "level 8" in facts["ids"]:
            await _resume_level_8(client, remind, facts["ids"]["jobs"], facts["ids"]["level 8"])
        if "level 9" in facts["ids"]:
            await _resume_flows_of_level_9(client, facts["ids"]["jobs"], facts["ids"]["level 9"])
            await _resume_jobs_of_level_9(client, facts["ids"]["jobs"], facts["ids"]["level 9"])
        app.stop()
        await serving


async def _resume_level_4(client: Client, jobs: dict[str, int], facts: dict) -> None:
    """Checks the stored rows that only a later change reveals: signals, steps, job keys and revoked tokens."""
    await client.signal(jobs["waits for its key"], "paid", "next")
    await client.signal(jobs["waits for a signal"], "paid", "late")
    for title, paid in (("waits for children", "early"), ("waits for a signal", "late")):
        result = await client.wait_value(jobs[title])
        assert result.pop("began") < facts["filled at"], "the remembered step ran again"
        assert result == {"children": ["a", "b"], "paid": paid}
    assert (await client.wait_value(jobs["waits for its key"]))["paid"] == "next"
    assert (await client.create("ok", key="post-7", run_at=stored.FAR)).id == jobs["merged"]
    with pytest.raises(InvalidField, match="has been revoked or replaced"):
        await client.create_token("again", Role.VIEWER, token=facts["replaced token"])


async def _resume_level_5(client: Client, jobs: dict[str, int], facts: dict) -> None:
    """Checks the stored journal, start record, large payload, dedup key, and outdated dead letter."""
    await client.signal(jobs["flow"], "rejected", "too dear")
    result = await client.wait_value(jobs["flow"])
    assert result.pop("declined at") < facts["filled at"], "the failed step ran again"
    assert result == {"is first": False, "is patched": True, "signal": ["rejected", "too dear"]}
    assert (await client.wait_value(jobs["large payload"]))["got"] == stored.LARGE
    if datetime.now(UTC) - datetime.fromisoformat(facts["filled at"]) < stored.KEY_LIFETIME - timedelta(days=1):
        assert await client.get_key("imported") == b"row 7"
    assert (await anext(client.executions(jobs["outdated dead letter"]))).superseded_reason


async def _resume_level_6(client: Client, jobs: dict[str, int]) -> None:
    """Checks that the waiting jobs with `at_most_once` and `fifo` run, and that a final value stays."""
    assert [(await client.wait_value(jobs[title]))["got"] for title in ("starts once", "in order")] == ["once", "fifo"]
    await client.write_keys([KeyWrite.put("state", b"PENDING")])
    assert (await client.read_keys(["state"]))["state"].value == b"SUCCESS"


async def _resume_level_7(client: Client, remind: Task, jobs: dict[str, int], facts: dict) -> None:
    """Checks that the named schedules are listed, and that saving a finished one again repeats no run."""
    names = [one.name async for one in remind.aschedules("7/")]
    assert names == ["7/course", "7/daily", "7/future date", "7/past date", "7/paused"]
    past = remind.recurring("7/past date", run_at=datetime.fromisoformat(facts["past date"]))
    assert await past.aschedule("past date") is None
    assert await remind.recurring("7/course", cron="* * * * * *", max_runs=2).aschedule("course") is None
    for title, runs in (("named: past date", 1), ("named: course", 2)):
        assert len(await stored.listed(client.executions(jobs[title], linearizable=True))) == runs


async def _resume_level_8(client: Client, remind: Task, jobs: dict[str, int], facts: dict) -> None:
    """Checks the journal of a replay from a wait, and the count of a named schedule whose limit was lifted."""
    await client.signal(jobs["replayed flow"], "verdict", "good")
    result = await client.wait_value(jobs["replayed flow"])
    assert result.pop("exported at") < facts["filled at"], "the large step ran again"
    assert result == {"exported": stored.LARGE}
    assert await remind.recurring("8/course", cron="* * * * * *", max_runs=1).aschedule("course") is None


async def _resume_flows_of_level_9(client: Client, jobs: dict[str, int], facts: dict) -> None:
    """Checks a step's tries, the order of concurrent steps, the cleanups, and a round with its queued signal."""
    await client.signal(jobs["detailed flow"], "shipped")
    result = await client.wait_value(jobs["detailed flow"])
    assert result.pop("charged at") < facts["filled at"], "the retried step ran again"
    assert result == {"ended": ["fast", "slow"]}
    await client.cancel(jobs["has a cleanup"])
    for title in ("has a cleanup", "is cleaning up"):
        cleanups = await eventually(partial(_values_of_children, client, facts["flows"][title]), "a cleanup has run")
        assert [one["got"] for one in cleanups] == ["refund"]
    for name in ("end-2", "end-3"):
        await client.signal(jobs["looping flow"], name)
    assert await client.wait_value(jobs["looping flow"]) == ["a", "b", "b"]


async def _values_of_children(client: Client, execution_id: int) -> list:
    return [await client.wait_value(child.job_id) async for child in client.children(execution_id)]


async def _resume_jobs_of_level_9(client: Client, jobs: dict[str, int], facts: dict) -> None:
    """Checks an inherited limit, a request id, the dead letter of a replaced job, and a schedule's standing."""
    (tenant,) = [limit.name async for limit in client.limits() if limit.weight == 2]
    await client.put_limit(LimitScope.TENANT, "*", rate_per_s=0.001, burst=1)
    await client.wait_result(await client.create("ok", tenant=tenant))
    throttled = await client.create("ok", tenant=tenant)

    async def has_inherited_the_rate() -> bool:
        return "is limited to a rate of 0.001" in (await client.explain(throttled.id)).summary

    await eventually(has_inherited_the_rate, "the tenant's second job waits for the default limit's rate")
    again = await client.create("ok", run_at=stored.FAR, retention=stored.FOR_EVER, request_id="r due in 2099")
    assert again.id == jobs["request id until due"]
    (replay,) = await client.replay([facts["retired dead letter"]])

    async def successor_has_run() -> bool:
        return (await client.get_execution(replay)).state == ExecutionState.SUCCEEDED

    async def has_recovered() -> bool:
        return await stored.unsuccessful_run(client) is None

    await eventually(successor_has_run, "the successor's handler has run the replay")
    assert not await has_recovered()
    await client.update(jobs["failing schedule"], handler="ok")
    await client.resume(jobs["failing schedule"])
    await eventually(has_recovered, "a success has ended the schedule's standing")
    await client.pause(jobs["failing schedule"])


async def _search_and_explain(client: Client, jobs: dict[str, int], workflows: dict[str, int]) -> None:
    """Checks that searches and explanations cover the rows that were written before their indexes existed."""
    failed = [jobs[title] for title in ("replayed flow", "dead letter") if title in jobs]
    assert [one.job_id async for one in client.find_executions(error_class="PermanentError")] == failed
    assert {one.id async for one in client.workflows()} == set(workflows.values())
    assert "the mail server is down" in (await client.explain(jobs["paused"])).summary
    assert "no worker serves the queue unserved" in (await client.explain(jobs["nobody serves it"])).summary
