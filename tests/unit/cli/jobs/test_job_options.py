"""Tests the validation of `job create` and `job update` options that needs no cluster."""

import dataclasses
import re

import click
import pytest
from click.testing import CliRunner

from raftsched.cli.jobs.commands import create
from raftsched.cli.jobs.update_command import FIELD_OF_OPTION, PART_OF_OPTION, UNSETTABLE, update
from raftsched.cli.main import main
from raftsched.client import JobSpec, Retention, RetryPolicy
from raftsched.client.transport import failover

UPDATE_ONLY_OPTIONS = ("job_id", "etag", "unset")
CONNECTION_OPTIONS = ("nodes", "timeout_ms", "as_json", "tls_authority", "tls_certificate", "tls_key")


def refusal(*arguments: str) -> str:
    """Returns the error message of a command that is rejected before any node is contacted."""
    result = CliRunner().invoke(main, arguments, env={"RAFTSCHED_NODES": "127.0.0.1:1"})
    assert result.exit_code == 2, result.output
    return " ".join(result.stderr.split())


def test_every_option_of_update_changes_a_field() -> None:
    fields = {field.name for field in dataclasses.fields(JobSpec)}
    shared = {param.name for param in create.params} & {param.name for param in update.params} - {*CONNECTION_OPTIONS}
    assert {"keep_for", "keep_last", "max_attempts", "cron", "priority"} <= shared
    for name in shared:
        assert name is not None
        assert FIELD_OF_OPTION.get(name, name) in fields, name
    assert set(FIELD_OF_OPTION) <= shared, "no option of that name"


def test_all_but_the_schedule_itself_can_be_unset() -> None:
    assert {"start-deadline", "run-timeout", "jitter", "keep-for", "max-elapsed", "label", "name"} <= set(UNSETTABLE)
    assert not {"cron", "every", "run-at", "payload-file", "namespace"} & set(UNSETTABLE)
    for name in UNSETTABLE.values():
        field = FIELD_OF_OPTION.get(name, name)
        assert field in JobSpec.__dataclass_fields__
        whole = {"retry": RetryPolicy, "retention": Retention}.get(field)
        assert (whole is not None) == (name in PART_OF_OPTION), name
        if whole is not None:
            assert PART_OF_OPTION[name] in whole.__dataclass_fields__


def test_an_option_that_is_both_given_and_unset_is_refused() -> None:
    said = refusal("job", "update", "1", "--jitter", "5s", "--unset", "jitter")
    assert "--jitter and --unset jitter exclude each other" in said
    assert "'cron' is not one of" in refusal("job", "update", "1", "--unset", "cron")


def test_the_help_of_update_shows_no_defaults() -> None:
    reported = {
        option.name for option in update.params if isinstance(option, click.Option) and "[" in (option.help or "")
    }
    assert reported - {*CONNECTION_OPTIONS} == set()
    priority = next(option for option in update.params if option.name == "priority")
    assert isinstance(priority, click.Option)
    assert not priority.show_default
    created = next(option for option in create.params if option.name == "max_attempts")
    assert isinstance(created, click.Option)
    assert "[default: 10" in (created.help or "")


@pytest.mark.parametrize(
    "arguments",
    [
        ("job", "create", "x", "--max-attempts", "0"),
        ("job", "create", "x", "--max-attempts", "-1"),
        ("job", "create", "x", "--every", "1h", "--max-runs", "-1"),
        ("limit", "put", "queue", "q", "--rate", "5", "--burst", "0"),
        ("limit", "put", "queue", "q", "--concurrency", "0"),
        ("limit", "put", "queue", "q", "--rate", "0"),
        ("limit", "put", "tenant", "t", "--weight", "101"),
    ],
)
def test_meaningless_numbers_are_refused(arguments: tuple[str, ...]) -> None:
    assert ("is not in the range" if arguments[-2] == "--rate" else "must be a whole number") in refusal(*arguments)


@pytest.mark.parametrize(
    "arguments", [("job", "create", "x", "--priority", "foo"), ("execution", "get", "foo"), ("backfill", "get", "foo")]
)
def test_a_non_numeric_value_gets_a_clear_error(arguments: tuple[str, ...]) -> None:
    assert re.search("must be a whole number, .*, not 'foo'", refusal(*arguments))


@pytest.mark.parametrize("flags", [(), ("--every", "1h"), ("--depends-on", "1")])
def test_a_time_zone_that_applies_to_nothing_is_refused(flags: tuple[str, ...]) -> None:
    said = refusal("job", "create", "x", *flags, "--tz", "Europe/Berlin")
    assert "--tz belongs to --cron, or to times without offset (--run-at, --start, --end)" in said
    assert "--tz belongs to --cron" in refusal("job", "update", "1", "--every", "1h", "--tz", "Europe/Berlin")


@pytest.mark.parametrize("flags", [("--every", "90s"), ("--cron", "@every 90s"), ("--cron", " @Every 90s")])
@pytest.mark.parametrize(
    "option", [("--calendar", "holidays"), ("--exclude", "* * * * 0"), ("--gap", "skip"), ("--fold", "last")]
)
def test_cron_only_options_are_refused_for_an_interval(flags: tuple[str, ...], option: tuple[str, ...]) -> None:
    wanted = f"{option[0]} belongs to --cron with an expression such as '0 9 * * *', not to an interval"
    for command in (("create", "x"), ("update", "1")):
        assert f"{wanted} (--every, @every)" in refusal("job", *command, *flags, *option)


@pytest.mark.parametrize("state", ["dead_letter", "DEAD_LETTER", "Dead_Letter"])
def test_a_state_is_taken_in_any_case(state: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # The connection is refused at once. The timeout leaves no time for a retry, which could end in a less specific
    # error.
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    result = CliRunner().invoke(main, ["job", "list", "--state", state, "--node", "127.0.0.1:1"])
    assert result.exit_code == 5, "as far as the cluster"
    assert "no node responds" in result.stderr
