"""A shell command's arguments, `env` and `stdin` reach only the callers who may create or run its queue's jobs."""

import json
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

from raftsched.api.access import hidden_commands, required_roles
from raftsched.api.http.routes import ROUTES
from raftsched.client import AlertKind, BulkKind, JobSpec, Node, Role
from raftsched.client.errors import InvalidField, PermissionDenied
from raftsched.inputs.shell_payloads import hidden_form
from raftsched.outbox.table import check_payload
from raftsched.v1 import access_pb2, child_pb2
from tests.unit.api.access.any_call import METHODS, over_grpc, over_http, request_for
from tests.unit.api.access.support import Teams
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.http.support import serving_http

DAY = timedelta(days=1)
SECRET = "sesame"
PAYLOAD = {"command": f"make {SECRET}", "env": {"A": SECRET}, "stdin": SECRET, "user": "root"}
HIDDEN = {"command": "make …", "user": "root", "hidden": True}
SHELL: dict[str, Any] = {"payload": PAYLOAD, "queue": "db1"}
# Every response field that can hold a payload, and does not belong to a type of `hidden_commands`.
WITHOUT_COMMANDS = {
    # Results, which are output, and values that a program has stored or published.
    *("GetResultResponse.result", "AwaitedResult.result", "ClaimResponse.result", "Child.result", "KeyValue.value"),
    *("SetMember.value", "Broadcast.data", "CheckWaitResponse.value", "StepError.details", "Any.value"),
    "Progress.value",
    # Only for an admin of all namespaces.
    "BackupResponse.data",
}


async def failed_commands(teams: Teams) -> list[dict[str, int]]:
    """Fails crontab lines, one-offs, a trigger with a payload and a workflow's step. Returns some of their ids."""
    admin, core = teams.admin, teams.api.core
    await admin.put_alert_rule("all", AlertKind.DEAD_LETTER)
    labels = {"crontab.source": "root", "host": "db1"}
    lines = [await admin.create("shell.run", name=f"db1/{one}", every=DAY, labels=labels, **SHELL) for one in "ab"]
    workflow = await admin.create_workflow([Node("step", JobSpec("shell.run", **SHELL))])
    await admin.create_many([JobSpec("shell.run", **SHELL)] * 5)
    await admin.update(lines[0].id, payload=PAYLOAD | {"stdin": f"{SECRET}!"})
    await admin.update(lines[0].id, payload=PAYLOAD)
    await admin.trigger(lines[0].id, payload=PAYLOAD)
    await admin.trigger(lines[1].id)
    core.fire()
    core.fail(leased := core.lease(core.open_session("db1", ("db1",)), ("db1",)))
    runs = [await admin.get_execution(one) for one in leased.executions]
    return [teams.ids["shop"] | {"job": run.job_id, "execution": run.id, "workflow": workflow.id} for run in runs]


def requests_for(method: Any, ids: dict[str, int]) -> Iterator[Any]:
    """Yields a call's request, with and without a job, and with everything that it can ask to be shown."""
    for job in (ids["job"], 0):
        request = request_for(method, "shop", ids | {"job": job})
        if hasattr(request, "payload_previews"):
            request.payload_previews = True
        yield request


async def test_no_call_shows_a_command_to_a_caller_who_may_not_see_it(teams: Teams) -> None:
    found = await failed_commands(teams)
    viewer, operator = await teams.token(Role.VIEWER, ""), await teams.token(Role.OPERATOR)
    others = [await teams.token(role, queues=["web1"]) for role in (Role.APPLICATION, Role.WORKER)]
    reads = [METHODS[path] for path, rule in required_roles.PUBLIC_RULES.items() if rule.reads]
    stops = [one for one in METHODS.values() if one.name in ("PauseJob", "ResumeJob", "CancelJob", "RetryExecution")]
    showing = set()
    async with serving_http(teams.api) as http:
        for method in (*reads, *stops):
            for ids in (found[0], found[1], found[-1]):
                for request in requests_for(method, ids):
                    for token in (viewer, operator, *others):
                        assert SECRET not in (await over_grpc(teams, method, request, token))[1], method.name
                    if method in reads and SECRET in (await over_grpc(teams, method, request, teams.admin_token))[1]:
                        showing.add(method.name)
            for route in (one for one in ROUTES if one.method is method):
                request = next(requests_for(method, found[0]))
                assert SECRET not in (await over_http(http, route, request, viewer, found[0]))[1], route.path
    assert showing >= {"GetJob", "ListJobs", "GetExecution", "ListExecutions", "ListDeadLetters", "ListFailureGroups"}


def test_every_field_that_can_hold_a_payload_is_known() -> None:
    """If this fails, give the new field's message a function in `hidden_commands`, or list the field above."""
    seen, fields = set(), set()
    waiting = [one.output_type for one in METHODS.values() if one.name != "Connect"]
    while waiting:
        if (message := waiting.pop()) not in seen:
            seen.add(message)
            waiting += [one.message_type for one in message.fields if one.message_type]
            fields |= {f"{message.name}.{one.name}" for one in message.fields if one.type == one.TYPE_BYTES}
            fields |= {f"{message.name}.{one.name}" for one in message.fields if one.name == "payload_preview"}
    hidden = {"Job.payload", "Job.payload_preview", "Execution.payload_preview", "GetExecutionResponse.payload"}
    assert fields == WITHOUT_COMMANDS | hidden | {"JournalEntry.value"}


async def test_the_payload_of_a_cleanup_is_hidden(teams: Teams) -> None:
    entry = child_pb2.JournalEntry(handler="shell.run", queue="db1", value=json.dumps(PAYLOAD).encode())
    for role, queue, expected in [("WORKER", "db1", PAYLOAD), ("WORKER", "web1", HIDDEN), ("OPERATOR", "*", HIDDEN)]:
        response = child_pb2.GetJournalResponse(entries=[entry])
        await hidden_commands.hide(
            teams.api.core.store, response, access_pb2.Grant(role=f"ROLE_{role}", queues=[queue])
        )
        assert json.loads(response.entries[0].value) == expected


@pytest.mark.parametrize("where", [{"text": "sesa"}, {"payload_contains": "sesa"}, {"arguments": {"env.A": SECRET}}])
async def test_a_search_does_not_match_what_is_hidden(teams: Teams, where: dict[str, Any]) -> None:
    commands = len(await failed_commands(teams))
    other = await teams.admin.create("other", payload=PAYLOAD, queue="db1", every=DAY)
    editor, operator = await teams.client(Role.EDITOR, queues=["db1"]), await teams.client(Role.OPERATOR)
    assert len([one async for one in editor.list(**where)]) == commands + 1
    assert len([one async for one in editor.dead_letters(**where)]) == commands
    assert [one.id async for one in operator.list(**where)] == [other.id]
    assert [one async for one in operator.dead_letters(**where)] == []
    assert (await operator.preview_bulk_action(BulkKind.PAUSE_JOBS, **where)).count == 1
    action, leader = await operator.create_bulk_action(BulkKind.PAUSE_JOBS, **where), Leader(teams.api)
    for _ in range(20):
        leader.poll()
    assert (await operator.get_bulk_action(action.id, linearizable=True)).end_time
    assert [one.id async for one in editor.list(state="PAUSED")] == [other.id]


@pytest.mark.parametrize("where", [{"text": "make"}, {"payload_contains": "make …"}, {"arguments": {"hidden": True}}])
async def test_a_search_matches_the_hidden_form(teams: Teams, where: dict[str, Any]) -> None:
    commands, operator = len(await failed_commands(teams)), await teams.client(Role.OPERATOR)
    assert len([one async for one in operator.list(**where)]) == commands
    assert len([one async for one in operator.dead_letters(**where)]) == commands
    assert SECRET not in repr(await operator.preview_bulk_action(BulkKind.PAUSE_JOBS, **where))


async def test_a_hidden_form_cannot_take_the_place_of_the_command(teams: Teams) -> None:
    admin = teams.admin
    job = await admin.create("shell.run", name="db1/make", every=DAY, **SHELL)
    seen = json.loads((await (await teams.client(Role.VIEWER)).get(job.id)).payload)
    assert seen == HIDDEN
    spec = JobSpec("shell.run", name="db1/make", every=DAY, queue="db1", payload=seen | {"user": "ann"})
    for call in (
        partial(admin.update, job.id, payload=spec.payload),
        partial(admin.trigger, job.id, payload=seen),
        partial(admin.ensure_job, spec),
        partial(admin.create, "shell.run", payload=seen),
    ):
        with pytest.raises(InvalidField, match="hidden from its reader"):
            await call()
    with pytest.raises(InvalidField, match="hidden from its reader"):
        check_payload(spec)
    assert json.loads((await (await teams.client(Role.EDITOR, queues=["db1"])).get(job.id)).payload) == PAYLOAD


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_dry_run_shows_no_difference_from_another_queues_command(teams: Teams, is_cancelled: bool) -> None:
    job = await teams.admin.create("shell.run", name="db1/make", every=DAY, **SHELL)
    if is_cancelled:
        await teams.admin.cancel(job.id)
    editor = await teams.client(Role.EDITOR, queues=["web1"])
    spec = JobSpec("shell.run", name="db1/make", every=DAY, queue="web1", payload={"command": "true"})
    with pytest.raises(PermissionDenied):
        await editor.ensure_job(spec, dry_run=True)


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("lftp -u ann,sesame ftp.example.org", "lftp …"),
        ("cd /srv && A=sesame nice sqlplus ann/sesame@shop", "sqlplus …"),
        ("sshpass -p sesame ssh db1", "ssh …"),
        ("bash -s sesame", "bash …"),
        ("python3 - sesame", "python3 …"),
        ("A=sesame", "…"),
    ],
)
def test_the_hidden_form_names_only_the_program(command: str, shown: str) -> None:
    assert json.loads(hidden_form(json.dumps({"command": command}).encode()))["command"] == shown
    assert json.loads(hidden_form(command.encode()))["command"] == "…"
