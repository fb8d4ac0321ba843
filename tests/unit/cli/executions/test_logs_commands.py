"""`execution logs` finds the attempts that have no record."""

from raftsched.client import Context, JobSpec, SyncClient, Worker
from raftsched.testing import LocalCluster
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.cli.flows import ADDRESS
from tests.waiting import until


def test_a_parent_that_has_returned_has_output_while_its_children_run() -> None:
    app, cli = Worker([ADDRESS]), CommandLine(ADDRESS)

    @app.handler("parent", keep_success_output=True)
    def parent(context: Context) -> None:
        context.spawn([JobSpec(handler="child", queue="unserved")])
        context.open_notes().write("spawned\n")

    with LocalCluster(app) as cluster, SyncClient([ADDRESS]) as client:
        client.create("parent")
        cluster.run_until_idle()
        assert client.get_execution(1).state.name == "SNOOZED"
        assert cli.text("execution", "logs", "1") == cli.text("execution", "logs", "1", "--attempt=1") == "spawned\n"


def test_a_replaced_attempt_is_found_by_its_number(cli: CommandLine) -> None:
    create = ("job", "create", "shell.run", "--queue", SHELL_QUEUE, "--cron=@yearly", "--overlap=replace")
    job = str(cli.document(*create, "--payload", '{"command": "echo begun; sleep 600"}')["id"])
    execution = str(cli.document("job", "trigger", job)["execution_id"])
    until(lambda: cli.text("execution", "logs", execution))
    cli.text("job", "update", job, "--payload", '{"command": "true"}')
    cli.text("job", "trigger", job)
    until(lambda: cli.document("execution", "get", execution)["state"] == "CANCELLED")
    assert cli.text("execution", "logs", execution, "--attempt=1", "--follow").startswith("begun\n")
    assert "on record are: 1" in cli.run("execution", "logs", execution, "--attempt=2").stderr
