"""Tests the parsing of the JSON files of `workflow create`."""

import dataclasses
import json
import re
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.workflows.file import parse_workflow
from raftsched.client import (
    Backoff,
    CalendarRule,
    CalendarUse,
    DependencyRule,
    FoldPolicy,
    GapPolicy,
    JobSpec,
    OverlapPolicy,
    Retention,
)


def parse(*nodes: Any) -> Any:
    return parse_workflow(json.dumps({"nodes": nodes}))


def test_a_workflow_file_accepts_the_fields_of_a_job() -> None:
    first, second = parse(
        {
            "name": "extract",
            "job": {
                "handler": "etl.extract",
                "cron": "0 2 * * *",
                "time_zone": "Europe/Berlin",
                "payload": {"table": "orders"},
                "labels": {"team": "data"},
                "priority": 3,
                "jitter": "10s",
                "overlap": "allow",
                "retry": {"max_attempts": 5, "initial_backoff": "250ms", "backoff": "fixed", "multiplier": 1.5},
            },
        },
        {"name": "load", "depends_on": ["extract"], "rule": "ALL_DONE", "job": {"handler": "l", "run_timeout": "30m"}},
    )
    assert (first.name, first.job.cron, first.job.time_zone) == ("extract", "0 2 * * *", "Europe/Berlin")
    assert first.job.payload == {"table": "orders"}
    assert (first.job.labels, first.job.priority) == ({"team": "data"}, 3)
    assert first.job.jitter == timedelta(seconds=10)
    assert first.job.overlap is OverlapPolicy.ALLOW
    assert first.job.retry is not None
    assert (first.job.retry.max_attempts, first.job.retry.backoff) == (5, Backoff.FIXED)
    assert first.job.retry.initial_backoff == timedelta(milliseconds=250)
    assert first.rule is DependencyRule.UNSPECIFIED
    assert (second.depends_on, second.rule) == (["extract"], DependencyRule.ALL_DONE)
    assert second.job.run_timeout == timedelta(minutes=30)


def test_a_workflow_file_accepts_every_schedule_option() -> None:
    (root,) = parse(
        {
            "name": "a",
            "job": {
                "handler": "h",
                "cron": "0 2 * * *",
                "more_crons": ["0 14 * * *"],
                "exclude": ["* * * * sun"],
                "gap": "skip",
                "fold": "last",
                "calendars": ["holidays", "freeze:next-open-day"],
                "retention": {"max_age": "2d", "max_executions": 5},
            },
        }
    )
    assert root.job == JobSpec(
        "h",
        cron="0 2 * * *",
        more_crons=("0 14 * * *",),
        exclude=("* * * * sun",),
        gap=GapPolicy.SKIP,
        fold=FoldPolicy.LAST,
        calendars=[CalendarUse("holidays"), CalendarUse("freeze", CalendarRule.NEXT_OPEN_DAY)],
        retention=Retention(timedelta(days=2), 5),
    )


def test_every_field_of_a_job_is_type_checked() -> None:
    for field in dataclasses.fields(JobSpec):
        # These two fields are validated by the cluster.
        if field.name not in ("_", "payload", "labels"):
            with pytest.raises(ValueError, match=re.escape(f"nodes[0].job.{field.name}")):
                parse({"name": "a", "job": {"handler": "h", field.name: [{"x": 1}]}})


def test_a_root_may_run_now() -> None:
    (root,) = parse({"name": "a", "job": {"handler": "h", "run_at": "now"}})
    (again,) = parse({"name": "a", "job": {"handler": "h", "run_at": "now"}})
    # "now" is parsed to the same value each time, because a repeat with the same request id must be an identical
    # request.
    assert root == again


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{", "not JSON"),
        ("\n", "the file is empty"),
        ("```\n{}\n```", "a Markdown code fence"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "run_at": null}}]}', "nodes[0].job.run_at: has no value"),
        ("[]", 'must be an object with "nodes"'),
        ('{"nodes": {}}', 'must be an object with "nodes"'),
        ('{"nodes": [], "more": 1}', "and nothing else"),
        ('{"nodes": [1]}', "nodes[0]: must be a table"),
        ('{"nodes": [{"name": "a"}]}', "nodes[0].job: is missing"),
        ('{"nodes": [{"job": {"handler": "h"}}]}', "nodes[0].name: is missing"),
        ('{"nodes": [{"name": "a", "job": {}}]}', "nodes[0].job.handler: is missing"),
        ('{"nodes": [{"name": "a", "jbo": {}}]}', "nodes[0].jbo: unknown key; did you mean job?"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "depends_on": [1]}}]}', "nodes[0].job.depends_on: unknown"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "queue": 5}}]}', "nodes[0].job.queue: must be a string"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "priority": 5.5}}]}', "priority: must be a whole number"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "jitter": "5 parsecs"}}]}', "nodes[0].job.jitter: "),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "run_at": "soon"}}]}', "nodes[0].job.run_at: "),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "overlap": "x"}}]}', "nodes[0].job.overlap: must be one of"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "retry": {"x": 1}}}]}', "nodes[0].job.retry.x: unknown"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "exclude": "* * * * 0"}}]}', "exclude: must be a list"),
        ('{"nodes": [{"name": "a", "job": {"handler": "h", "retention": "2d"}}]}', "retention: must be a table"),
        (
            '{"nodes": [{"name": "a", "job": {"handler": "h", "calendars": ["x:sideways"]}}]}',
            "nodes[0].job.calendars[0]: 'sideways' is not exclude or next-open-day",
        ),
        (
            '{"nodes": [{"name": "a", "rule": "some", "job": {"handler": "h"}}]}',
            "nodes[0].rule: must be one of all_succ",
        ),
        (
            '{"nodes": [{"name": "a", "depends_on": "b", "job": {"handler": "h"}}]}',
            "depends_on: must be a list",
        ),
    ],
)
def test_an_error_names_the_path_of_its_field(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        parse_workflow(text)


def test_a_local_time_is_read_in_the_jobs_zone() -> None:
    job = {"handler": "h", "run_at": "2030-01-31T09:00:00"}
    (root,) = parse({"name": "a", "job": job | {"time_zone": "Europe/Berlin"}})
    assert (root.job.run_at.isoformat(), root.job.time_zone) == ("2030-01-31T08:00:00+00:00", "")
    with pytest.raises(ValueError, match='a time zone with "time_zone"'):
        parse({"name": "a", "job": job})


def test_a_file_with_too_many_nodes_is_refused() -> None:
    with pytest.raises(ValueError, match="at most 10,000 steps"):
        parse(*[{"name": "a", "job": {"handler": "h"}}] * 10_001)


def test_deep_brackets_and_repeated_keys_are_refused() -> None:
    with pytest.raises(ValueError, match="nested more than 500 deep"):
        parse_workflow("[" * 200_000)
    with pytest.raises(ValueError, match="'depends_on' has two values"):
        parse_workflow('{"nodes": [{"depends_on": ["a"], "depends_on": ["b"]}]}')


@pytest.mark.parametrize(
    ("setting", "field"), [({"priority": 10}, "priority"), ({"retry": {"multiplier": 0.5}}, "retry.multiplier")]
)
def test_a_value_out_of_range_is_a_json_error_with_its_field(setting: Any, field: str, tmp_path: Path) -> None:
    file = tmp_path / "flow.json"
    file.write_text(json.dumps({"nodes": [{"name": "a", "job": {"handler": "h", **setting}}]}))
    result = CliRunner().invoke(main, ("workflow", "create", str(file), "--json"))
    error = json.loads(result.stderr)["error"]
    assert (result.exit_code, error["reason"], error["field"]) == (2, "INVALID_FIELD", f"nodes[0].job.{field}")


@pytest.mark.parametrize(
    ("schedule", "zone"),
    [({"every": "14d"}, "Europe/Berlin"), ({"cron": "@every 14d"}, "Europe/Berlin"), ({"every": "36h"}, "")],
)
def test_an_interval_of_whole_days_keeps_its_time_zone(schedule: dict[str, str], zone: str) -> None:
    job = {"handler": "h", "time_zone": "Europe/Berlin", "start": "2090-01-03T09:00", **schedule}
    (root,) = parse({"name": "a", "job": job})
    assert (root.job.time_zone, root.job.start.isoformat()) == (zone, "2090-01-03T08:00:00+00:00")
