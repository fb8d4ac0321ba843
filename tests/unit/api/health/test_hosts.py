"""The health report and the failure groups of imported crontabs, and the judgement of their hosts."""

from datetime import timedelta

import pytest

from raftsched.client import InvalidField, JobSpec, RetryPolicy
from tests.unit.api.harness import Harness
from tests.unit.api.host_runs import connect, run

SILENT, FULL = "exit status 1, no output", "exit status 11, output:\nrsync: No space left on device"


async def add_line(harness: Harness, host: str, name: str, command: str) -> int:
    labels, retry = {"host": host, "crontab.source": "root"}, RetryPolicy(max_attempts=1)
    spec = JobSpec(
        "shell.run",
        name=f"{host}/{name}",
        queue=host,
        every=timedelta(hours=1),
        labels=labels,
        retry=retry,
        payload={"command": command},
    )
    return (await harness.client.create_spec(spec)).id


async def test_a_host_of_another_namespace_is_named_with_it(harness: Harness) -> None:
    await harness.client.create("shell.run", name="db1/dump", queue="db1", cron="@daily", namespace="team")
    (found,) = (await harness.client.health(linearizable=True)).problems
    assert found.summary.startswith("The host db1 cannot run its jobs of the namespace team: ")
    assert found.command == "raftsched hosts --host-jobs --namespace team --host db1"


async def test_a_host_is_a_problem_until_it_has_a_worker_or_no_jobs(harness: Harness) -> None:
    async def summaries() -> list[str]:
        return [one.summary for one in (await harness.client.health(linearizable=True)).problems]

    jobs = {host: await add_line(harness, host, "backup", "true") for host in ("db1", "db2", "db3", "db4")}
    await harness.create(queue="later", delay=timedelta(hours=1))
    connect(harness, "db1")
    await harness.client.pause_queue("db2")
    await harness.client.cancel(jobs["db3"])
    assert await summaries() == ["The host db4 cannot run its jobs: no worker takes shell.run from its queue."]
    found = [(one.name, one.has_worker, one.paused) for one in await harness.client.hosts()]
    assert found == [("db1", True, False), ("db2", False, True), ("db4", False, False)]
    assert [bool(one.problem) for one in await harness.client.hosts(["db01", "db1"])] == [True, False]
    with pytest.raises(InvalidField, match="names"):
        await harness.client.hosts(["no queue"])
    connect(harness, "db4")
    assert await summaries() == []


async def test_silent_exits_and_further_hosts_hide_no_failure(harness: Harness) -> None:
    hosts, errors, warnings = [f"web{number}" for number in range(7)], {}, {}
    for host in hosts:
        errors[await add_line(harness, host, "backup", "rsync -a /srv vault:")] = FULL
        errors[await add_line(harness, host, "quiet", "./report 2>/dev/null")] = SILENT
        warnings[await add_line(harness, host, "dump", "pg_dump shop | gzip > shop.gz")] = (
            f"pg_dump: no reply from 10.0.0.{host[-1]}"
        )
        for name in "abc":
            errors[await add_line(harness, host, name, f"test -e {name} && ./send {name}")] = SILENT
    sessions = {host: connect(harness, host) for host in hosts}
    harness.fire_after(hours=1)
    for host in hosts:
        run(harness, sessions[host], host, errors, warnings)
    groups = (await harness.client.failures(linearizable=True)).groups
    assert {(one.task, one.count, one.worker_count, one.is_minor) for one in groups[:2]} == {
        ("rsync -a /srv vault:", 7, 7, False),
        ("./report 2>/dev/null", 7, 7, False),
    }
    assert [(one.count, one.is_minor) for one in groups[2:]] == [(21, True)]
    problems = (await harness.client.health(linearizable=True)).problems
    assert [one.kind for one in problems] == ["FAILING", "FAILING", "STANDARD_ERROR", "DEAD_LETTERS", "FAILING"]
    assert all("on web0, web1, web2, web3, web4 and 2 more hosts" in problems[at].summary for at in (0, 1, 2, 4))
    assert problems[2].summary.endswith("succeeded: pg_dump …")
    assert problems[4].summary.startswith("21 crontab lines on ")
    assert "stderr: ignore" not in problems[2].next_step


async def fail_hourly(harness: Harness, *runs: dict[int, str]) -> None:
    for errors in runs:
        harness.fire_after(hours=1)
        run(harness, connect(harness, "db1"), "db1", errors, dict.fromkeys(range(100), ""))


async def failing(harness: Harness) -> list[tuple[int | None, bool]]:
    problems = (await harness.client.health(linearizable=True)).problems
    return [(one.job_id, one.severe) for one in problems if one.kind == "FAILING"]


async def test_idle_guards_push_no_failure_out_of_the_search(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.queries.failing.MAX_FOUND", 5)
    backup, guard = [await add_line(harness, "db1", *one) for one in (("a", "sh backup"), ("b", "[ -e a ] && b"))]
    await fail_hourly(harness, {backup: SILENT, guard: SILENT})
    await harness.client.pause(backup)
    await fail_hourly(harness, *[{guard: SILENT}] * 6)
    assert await failing(harness) == [(backup, True), (guard, False)]


async def test_idle_runs_do_not_hide_a_failure_of_their_own_line_until_it_succeeds(harness: Harness) -> None:
    guard = await add_line(harness, "db1", "backup", "test -e a && backup")
    await fail_hourly(harness, {guard: FULL}, *[{guard: SILENT}] * 12)
    assert await failing(harness) == [(guard, True)]
    await fail_hourly(harness, {}, *[{guard: SILENT}] * 12)
    assert await failing(harness) == [(guard, False)]


async def test_chatter_comes_after_an_error_and_passwords_are_masked(harness: Harness) -> None:
    dump = await add_line(harness, "db1", "dump", "mysqldump -pS3cretPw9 shop | gzip")
    warnings = {dump: "[Warning] a password is insecure\nGot error: S3cretPw9 is wrong\nbye"}
    for name in "abcdef":
        warnings[await add_line(harness, "db1", name, f"tar c /{name}")] = "tar: Removing leading slash"
    session = connect(harness, "db1")
    harness.fire_after(hours=1)
    run(harness, session, "db1", {}, warnings)
    first = (await harness.client.health(linearizable=True)).problems[0]
    assert (first.summary.partition(": ")[2], first.error) == ("mysqldump …", "Got error: *** is wrong")
    why = await harness.client.explain(dump)
    assert any(one.summary.endswith("but wrote to standard error: Got error: *** is wrong.") for one in why.also)


async def test_each_dead_host_counts_once(harness: Harness) -> None:
    for host in "abcdef":
        await add_line(harness, host, "backup", "true")
    harness.fire_after(hours=1)
    problems = (await harness.client.health(linearizable=True)).problems
    assert [one.queue or one.summary for one in problems] == [
        *"abcd",
        "There are 2 more hosts that cannot run their jobs.",
    ]
