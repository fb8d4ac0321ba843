"""A replay of a failure group never runs another crontab line."""

from collections.abc import Mapping
from datetime import timedelta

import pytest

from raftsched.client import BulkKind, InvalidField, RetryPolicy
from raftsched.model.failure_groups import SILENT_EXIT, minor_group
from tests.unit.api.harness import Harness
from tests.unit.api.host_runs import connect, run

BACKUP, INVOICES = {"command": "test -e a && sh backup"}, {"command": "test -e a && sh invoices"}


async def fail_lines(harness: Harness, error: str, *payloads: Mapping[str, object]) -> list[int]:
    settings = {"labels": {"crontab.source": "root"}, "retry": RetryPolicy(max_attempts=1), "every": timedelta(hours=1)}
    jobs = [await harness.create("shell.run", queue="db1", payload=one, **settings) for one in payloads]
    harness.fire_after(hours=1)
    run(harness, connect(harness, "db1"), "db1", dict.fromkeys(jobs, error), {})
    return jobs


@pytest.mark.parametrize(
    ("error", "payloads"),
    [
        (SILENT_EXIT, [{"command": "sh backup"}, {"command": "sh invoices"}]),
        (
            "exit status 2, output:\npsql: no server",
            [{"command": "psql", "stdin": "VACUUM"}, {"command": "psql", "stdin": "CALL invoices()"}],
        ),
    ],
)
async def test_each_line_has_its_own_group(harness: Harness, error: str, payloads: list[dict[str, str]]) -> None:
    jobs, client = await fail_lines(harness, error, *payloads), harness.client
    groups = (await client.failures(linearizable=True)).groups
    assert sorted(one.example.job_id for one in groups) == jobs
    for group in groups:
        assert (group.example.failure_group, group.is_minor) == (group.id, False)
        assert [one.execution.id async for one in client.dead_letters(failure_group=group.id)] == [group.example.id]


@pytest.mark.parametrize("error", [SILENT_EXIT, "exit status 2, output:\nno server"])
async def test_only_lines_with_the_same_user_and_variables_share_a_group(harness: Harness, error: str) -> None:
    line = {"command": "~/nightly.sh", "user": "backup"}
    await fail_lines(harness, error, line, line, line | {"user": "billing"}, {**line, "env": {"HOME": "/srv"}})
    assert sorted(one.count for one in (await harness.client.failures(linearizable=True)).groups) == [1, 1, 2]


@pytest.mark.parametrize("namespace", ["default", "*"])
async def test_the_group_of_minor_failures_is_listed_but_replayed_only_for_one_job(
    harness: Harness, namespace: str
) -> None:
    (backup, _), client = await fail_lines(harness, SILENT_EXIT, BACKUP, INVOICES), harness.client
    shared = minor_group("default").id
    assert [(one.id, one.count) for one in (await client.failures(linearizable=True)).groups] == [(shared, 2)]
    assert (await client.preview_bulk_action(BulkKind.DISCARD_DEAD_LETTERS, failure_group=shared)).count == 2
    assert (await client.preview_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, failure_group=shared, job=backup)).count == 1
    with pytest.raises(InvalidField, match="different commands"):
        await client.create_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, failure_group=shared, namespace=namespace)
