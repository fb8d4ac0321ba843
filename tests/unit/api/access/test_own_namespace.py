"""A token for one namespace can follow the advice of `why`, and sees every change to its jobs in the audit trail."""

import asyncio

from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.client import BulkKind, JobSpec, Role
from tests.unit.api.access.support import Teams
from tests.unit.api.bulk.bulk_leader import Leader


async def test_a_command_changes_a_job_by_its_id_alone(teams: Teams) -> None:
    token, ours = await teams.token(Role.OPERATOR), teams.ids["shop"]

    async def run(line: str) -> Result:
        words = ["--node", teams.api.address, *line.split()]
        return await asyncio.to_thread(CliRunner().invoke, main, words, env={"RAFTSCHED_TOKEN": token})

    for line in (f"job pause {ours['job']}", f"workflow pause {ours['workflow']}"):
        assert (await run(line)).exit_code == 0
    assert "PERMISSION_DENIED" in (await run(f"job resume {ours['job']} --namespace bank")).output
    assert "JOB_NOT_FOUND" in (await run(f"job pause {teams.ids['bank']['job']}")).output
    assert (await teams.admin.get(ours["job"])).state == "PAUSED"


async def test_why_gives_no_command_that_needs_all_namespaces(teams: Teams) -> None:
    ours = await teams.client(Role.ADMIN)
    job = await ours.create("h")
    explanations = [await client.explain(job.id) for client in (teams.admin, ours)]
    commands = [[one.command for one in (explanation, *explanation.also)] for explanation in explanations]
    assert commands == [["raftsched queue list", "raftsched schedule load"], ["", ""]]
    assert explanations[0].remedy == explanations[1].remedy


async def test_the_audit_trail_shows_calls_that_span_several_namespaces(teams: Teams) -> None:
    ours = await teams.client(Role.VIEWER)
    await teams.admin.create_many([JobSpec("h", namespace="bank"), JobSpec("h", namespace="shop")])
    for where in ({"name_contains": "-job"}, {"handler": "bank.handler"}):
        await teams.admin.create_bulk_action(BulkKind.PAUSE_JOBS, namespace="*", note="for the bank", **where)
        while Leader(teams.api).poll():
            pass
    paused, created, before, *_ = [one async for one in ours.audit()]
    assert [one.action for one in (paused, created, before)] == ["bulk.pause_jobs", "job.create", "grant.create"]
    assert "bank" not in repr((paused, created))
    assert not created.job_id
    assert await anext(ours.audit("shop-job")) == paused
