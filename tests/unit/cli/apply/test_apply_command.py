"""`raftsched apply` and the workflow commands against a real node."""

from pathlib import Path

from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until

TOML = Path(__file__).resolve().parents[4] / "examples" / "shop.toml"
YAML = TOML.with_suffix(".yaml")


def test_the_example_is_applied_changed_and_pruned(cli: CommandLine) -> None:
    apply = ("apply", "--namespace", "apply-example", "--prune")
    code, error = cli.failure(*apply, "-", given=YAML.read_bytes().replace(b"0 2 *", b"0 25 *"))
    assert code == 2
    assert error["message"].startswith("-:29: workflows.etl.nodes.extract.cron: ")
    assert "workflows[0]" not in error["message"]
    planned = cli.text(*apply, str(TOML), "--dry-run")
    assert planned.endswith("dry run: 5 to be created\n")
    assert "+ job expire-carts: to be created\n    every is read as 15 minutes\n" in planned
    read = cli.document(*apply, str(TOML), "--dry-run")["read"]
    assert {"kind": "CALENDAR", "name": "holidays", "values": {"dates": "2 days: 2030-12-25 to 2030-12-26"}} in read
    assert cli.text(*apply, str(TOML)).endswith("\n5 created\n")
    assert cli.text(*apply, str(YAML)) == "5 unchanged\n"
    assert "interval.every: 15m -> 1h\n" in cli.text(*apply, "-", given=YAML.read_bytes().replace(b"15m", b"1h"))
    assert "15m" in cli.text("audit", "--action", "job.update", "--namespace", "apply-example")
    code, error = cli.failure(*apply, "-", given=YAML.read_bytes().replace(b": shop", b": other"))
    assert (code, error["reason"], error["field"]) == (4, "OWNED_BY_OTHER", "calendars.holidays")
    assert [one["outcome"] for one in cli.document(*apply, "-", given=b"application: shop")["results"]] == [
        "PRUNED"
    ] * 5


def test_a_rollback_that_its_request_id_stops_fails(cli: CommandLine) -> None:
    apply = ("apply", "--namespace", "apply-rollback", "-")
    file = b"application: shop\njobs: {report: {handler: h, every: 30d}}"
    for _ in range(2):
        cli.text(*apply, "--request-id", "good", given=file)
    cli.text(*apply, given=file.replace(b"30d", b"40d"))
    result = cli.run(*apply, "--request-id", "good", given=file)
    assert result.exit_code == 4
    assert "'report', which has changed since; use a new id" in result.stderr


def test_a_workflow_is_managed_by_its_name(cli: CommandLine) -> None:
    root = f'"handler": "shell.run", "queue": "{SHELL_QUEUE}", "payload": {{"command": "false"}}, "every": "30d"'
    file = f'{{"nodes": [{{"name": "first", "job": {{{root}, "retry": {{"max_attempts": 1}}}}}}]}}'.encode()
    for outcome in ("CREATED", "UNCHANGED"):
        assert cli.document("workflow", "create", "-", "--name", "monthly", given=file)["outcome"] == outcome
    time = cli.document("workflow", "trigger", "monthly")["scheduled_for"]
    until(lambda: "1 FAILED" in cli.text("workflow", "history", "monthly"), "the end of the run")
    assert cli.document("workflow", "get", "monthly", "--at", time)["run"]["failed_nodes"] == ["first"]
    for action, state in (("pause", "PAUSED"), ("resume", "SCHEDULED"), ("cancel", "CANCELLED")):
        assert cli.document("workflow", action, "monthly")["state"] == state
        assert "monthly" in cli.text("workflow", "list", "--state", state)
    cli.text("workflow", "delete", "monthly")
    assert cli.failure("workflow", "get", "monthly")[0] == 3
