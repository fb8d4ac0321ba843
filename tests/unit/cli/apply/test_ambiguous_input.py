"""Tests input to `apply` that could be misunderstood: templates, inherited defaults, zeros, dates and misspelt keys."""

import json
from datetime import UTC, date, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.api.jobs.convert import create_jobs_command
from raftsched.cli.apply.interpreted_times import interpret_times
from raftsched.cli.jobs.settings import FIELDS, Field
from raftsched.cli.workflows.file import parse_workflow
from raftsched.client import JobSpec
from raftsched.client.messages.convert import job_message
from tests.unit.cli.apply.support import JOB, quietly, read, refusal

TEMPLATES = """
calendars:
  x-days: &days [2031-05-01]
  x-closed: &closed {dates: *days}
  may: *closed
limits:
  queue: {x-slow: &slow {concurrency: 2}, mail: *slow}
jobs:
  x-note: kept by the sales team
  x-all: {small: &small {priority: 1}}
  x-daily: &daily {handler: h, every: 1d}
  east: {<<: [*daily, *small], labels: {x-team: a}, payload: {x-id: &one {n: 1}}}
workflows:
  x-none: &none {nodes: {}}
  flow:
    nodes: {x-step: &step {handler: h, every: 1d}, first: *step}
"""
DEFAULTS = """
x-defaults: &defaults
  {handler: h, time_zone: Asia/Tokyo, cron: "0 6 * * *", fold: last, jitter: 5s, jitter_mode: around, overlap: queue,
   catch_up: all, catch_up_limit: 3, max_runs: 9, start_deadline: 1h, pause_after_failures: 2, queue: q}
jobs:
  daily: *defaults
  often: {<<: *defaults, every: 10m}
  alike: {<<: *defaults, cron: "@every 10m"}
  once: {<<: *defaults, run_at: 2031-01-01 09:00}
workflows:
  flow:
    nodes:
      first: {<<: *defaults}
      then: {<<: *defaults, depends_on: [first]}
"""


def test_a_template_never_becomes_a_resource() -> None:
    job, flow, calendar, limit = quietly(TEMPLATES)
    assert [one.name for one in (job, *flow.nodes, calendar, limit)] == ["east", "first", "may", "mail"]
    assert (job.priority, job.labels, job.payload) == (1, {"x-team": "a"}, {"x-id": {"n": 1}})


def test_a_job_named_like_a_template_is_refused_unless_it_repeats_its_name() -> None:
    toml = '[jobs.x-ray]\nhandler = "h"\nevery = "1d"\n'
    assert "move a template to the top of the file, or confirm with the key name" in refusal(toml, ".toml")
    assert [job.name for job in quietly(toml + 'name = "x-ray"', ".toml")] == ["x-ray"]
    assert read("jobs: {.base: &base {handler: h, every: 1d}}")[1][0].endswith("the name of a template with x-")


def test_one_block_of_defaults_serves_every_kind_of_job() -> None:
    daily, often, alike, once, flow = quietly(DEFAULTS)
    first, then = (node.job for node in flow.nodes)
    assert (daily.time_zone, first.time_zone, first.cron) == ("Asia/Tokyo", "Asia/Tokyo", "0 6 * * *")
    assert (often.cron, often.every, often.max_runs) == (None, timedelta(minutes=10), 9)
    assert (once.run_at, once.jitter) == (datetime(2031, 1, 1, tzinfo=UTC), timedelta(seconds=5))
    assert then == JobSpec("h", overlap=daily.overlap, pause_after_failures=2, queue="q")
    jobs = [job_message(spec, "default") for spec in (daily, often, alike, once)]
    assert len(create_jobs_command(jobs, "key", 1_800_000_000_000, batch=True).create_jobs.jobs) == 4


def test_a_setting_without_effect_is_not_dropped_silently() -> None:
    (job,), (warning,) = read(JOB + "    <<: {calendars: [closed]}\n")
    assert not job.calendars
    assert warning.startswith("jobs.a: ignores the inherited calendars")
    assert read(JOB + "    time_zone: UTC\n")[1][0].startswith("jobs.a.time_zone: has no effect")
    # A setting that is written in the job itself is kept, so that the cluster can reject it.
    assert quietly("jobs: {a: {<<: {handler: h}, delay: 1h, max_runs: 2}}")[0].max_runs == 2


# For these settings, 0 really means zero rather than the default.
REAL_ZEROS = ("priority", "retry.jitter", "pause_after_failures")


@pytest.mark.parametrize("field", [one for one in FIELDS if one.kind in (int, float)], ids=lambda one: one.flag)
def test_an_explicit_zero_is_honoured_explained_or_refused(field: Field) -> None:
    zero = {field.group: {field.key: 0}} if field.group else {field.key: 0}
    job, name = {"handler": "h", "every": "1h", **zero}, field.setting.name
    text = json.dumps({"jobs": {"a": job}})
    if name in REAL_ZEROS:
        assert quietly(text)
    elif name in ("retry.max_attempts", "retry.multiplier", "concurrency_limit"):
        assert f"jobs.a.{name}: must be" in refusal(text)
    else:
        assert read(text)[1] == [f"jobs.a.{name}: 0 means {field.setting.zero}"]
        assert parse_workflow(json.dumps({"nodes": [{"name": "a", "job": job}]}))


@pytest.mark.parametrize("key", ["concurrency", "rate_per_s", "burst", "weight"])
def test_a_limit_of_zero_is_refused(key: str) -> None:
    assert f"limits.tenant.t.{key}: must be" in refusal(f"limits: {{tenant: {{t: {{{key}: 0}}}}}}")


def test_a_capital_m_gets_a_warning_and_is_shown_as_minutes() -> None:
    resources, (warning,) = read(JOB + "    retention: {max_age: 3M}\n    run_timeout: 1H30M\n")
    assert warning.startswith("jobs.a.retention.max_age: ")
    assert "months" in warning
    (shown,) = interpret_times(resources).values()
    assert shown == {"every": "5 minutes", "run_timeout": "1 hour 30 minutes", "retention.max_age": "3 minutes"}


def test_a_calendar_takes_the_dates_and_windows_of_calendar_files() -> None:
    window = "{start: 2031-08-01, end: 2031-08-03, time_zone: UTC}"
    dates = "[4/7/2031, 31/10/2031, 2031-1-6, 2031-12-24/2031-12-26]"
    resources, (warning,) = read(f"calendars: {{c: {{dates: {dates}, windows: [{window}]}}}}")
    assert warning.startswith("calendars.c.windows[0]: ")
    assert warning.endswith("add 24:00 to include that day")
    (shown,) = interpret_times(resources).values()
    assert shown == {
        "dates": "6 days: 2031-01-06, 2031-07-04, 2031-10-31, 2031-12-24 to 2031-12-26",
        "windows[0]": "2031-08-01 00:00:00 UTC to 2031-08-03 00:00:00 UTC, 2 days",
    }
    assert refusal("calendars:\n  c:\n    dates:\n    - 2031-01-06\n    - 4/7/2031").startswith(
        "5: calendars.c.dates[1]"
    )


def test_the_ranges_of_all_calendars_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.cli.apply.manifest._MAX_DAYS", 500)
    year = "{dates: [2031-01-01/2031-12-31]}"
    assert "calendars.b: the calendars have more than 500 days" in refusal(f"calendars: {{a: {year}, b: {year}}}")


@settings(max_examples=40)
@given(st.integers(1, 10**11), st.datetimes(datetime(2030, 1, 1), datetime(2100, 1, 1)), st.dates(date(1971, 1, 1)))
def test_the_times_that_a_dry_run_prints_parse_to_the_same_values(every_ms: int, start: datetime, day: date) -> None:
    def file(every: str, start: str, day: str) -> str:
        job = {"handler": "h", "every": every, "start": start}
        return json.dumps({"jobs": {"a": job}, "calendars": {"c": {"dates": [day]}}})

    resources = quietly(file(f"{every_ms}ms", f"{start.isoformat(timespec='milliseconds')}+02:00", day.isoformat()))
    job, calendar = interpret_times(resources).values()
    assert quietly(file(job["every"], job["start"], calendar["dates"].removeprefix("1 day: "))) == resources


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        *(("maxRuns", "max_runs"), ("run-timeout", "run_timeout"), ("corn", "cron"), ("label", "labels")),
        *(("prioirty", "priority"), ("calenders", "calendars"), ("overlapp", "overlap")),
    ],
)
def test_a_misspelt_key_is_corrected(key: str, advice: str) -> None:
    assert refusal(f"{JOB}    {key}: 1\n").endswith(f"unknown key; did you mean {advice}?")


@pytest.mark.parametrize(
    "key", ["max_running", "max_runtime", "max_retries", "env", "include", "hold", "state", "concurrency", "extras"]
)
def test_no_key_of_another_meaning_is_suggested(key: str) -> None:
    assert "unknown key; the keys are at_most_once, " in refusal(f"{JOB}    {key}: {{pages: 1}}\n")


def test_advice_fits_the_value_and_the_format() -> None:
    assert refusal(JOB + "    max_attempts: 2\n").endswith("unknown key; move it into retry")
    assert refusal(JOB + "    queue: ['a', 'b']\n").endswith("must be one value, not a list")
    assert "TOML" not in refusal("jobs: {a: {b: {handler: h}}}")
    assert "TOML" not in refusal('[jobs.a]\nhandler = "h"\n[jobs.a.extras]\npages = 2\n', ".toml")
    assert refusal('[jobs.a]\nhandler = "h"\nhandler = "i"\n', ".toml").endswith("may appear only once")
    assert ";" not in refusal('{"jobs": {"a": {} "b": {}}}', ".json")


def test_cron_may_be_a_list() -> None:
    (job,) = quietly("jobs: {a: {handler: h, cron: ['0 7 * * *', '15 19 * * *'], more_crons: ['@monthly']}}")
    assert (job.cron, job.more_crons) == ("0 7 * * *", ("15 19 * * *", "@monthly"))


@pytest.mark.parametrize(
    "job", ["*daily", "{handler: h, every: 1d, queue: &scans q}", "{<<: *daily, retry: &twice {max_attempts: 2}}"]
)
def test_a_job_is_not_dropped_for_an_anchor_that_is_not_its_own(job: str) -> None:
    text = f"x-daily: &daily {{handler: h, every: 1d}}\njobs: {{x-ray: {job}}}"
    assert "jobs.x-ray: may be a template or a name" in refusal(text)


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("jobs: {X-base: &base {handler: h, every: 1d}}", "X-base"),
        ('{"jobs": {"//wipe": {"handler": "h", "every": "1d"}}}', "//wipe"),
    ],
)
def test_a_resource_with_a_doubtful_name_is_applied_with_a_warning(text: str, name: str) -> None:
    (resource,), (warning,) = read(text)
    assert resource.name == name
    assert "is applied under this name" in warning


def test_a_glob_pattern_is_not_taken_for_a_comment() -> None:
    assert quietly(JOB + "    payload: {/*: a, /*.html: b}")[0].payload == {"/*": "a", "/*.html": "b"}
