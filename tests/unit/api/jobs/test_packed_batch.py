"""The packed form of a batch has the same effect and fingerprint as the form with a message for each job."""

import cProfile
import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.jobs import convert
from raftsched.api.jobs.convert import CommandBuilder, parts_of
from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules import cached_crons
from raftsched.api.schedules.cached_crons import PERIOD_MS
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.batch_parts_pb2 import JobParts
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.commands.create_many import request_of
from raftsched.state.results import JobsCreated, Rejected
from raftsched.store.jobs.job_table import PAGE_IDS
from raftsched.v1 import job_pb2
from tests.unit.api.jobs.random_jobs import UNKNOWN_FIELD, any_job, job
from tests.unit.state.support.machines import START_MS, Node, profile

DAILY = job_pb2.Cron(expression="@daily").SerializeToString()


def command(jobs: list[Any], key: str = "key") -> command_pb2.CreateJobs:
    request = job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id=key)
    create = convert_request(request, START_MS, no_calendar).create_jobs
    assert request == job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id=key)
    return create


def unpacked(jobs: Any, key: str = "key", now_ms: int = START_MS) -> command_pb2.CreateJobs:
    """Returns the form with a message for each job."""
    return convert.create_jobs_command(jobs, key, now_ms, batch=True, find_calendar=no_calendar).create_jobs


@pytest.mark.suite("long")
def test_both_forms_write_the_same_rows(tmp_path: Path) -> None:
    rng = random.Random(1)
    one, other = Node(tmp_path / "one"), Node(tmp_path / "other")
    with closing(one.machine), closing(other.machine):
        for number in range(30):
            jobs = [any_job(rng) for _ in range(rng.randint(2, 100))]
            singly, packed = unpacked(jobs, str(number)), command(jobs, str(number))
            assert len(singly.jobs) == len(packed.packed.names) == len(jobs)
            assert singly.fingerprint == packed.fingerprint
            assert all(one == canonical_bytes(command_pb2.Profile.FromString(one)) for one in packed.profiles)
            assert one.want(JobsCreated, singly) == other.want(JobsCreated, packed)
            assert one.machine.digest == other.machine.digest


def test_sends_that_are_converted_together_equal_those_that_are_converted_alone() -> None:
    rng, builder = random.Random(1), CommandBuilder(START_MS, allows_keys=True)
    jobs = [one for one in (any_job(rng) for _ in range(200)) if one.WhichOneof("schedule") in ("run_at", "delay")]
    jobs += [job(key="ä"), job(key="a", if_waiting=2), job(key="a", max_delay={})]
    builder.add_all(parts_of(jobs))
    for one, together in zip(jobs, builder.finish_each(command_pb2.CreateMany()), strict=True):
        alone = request_of(command_pb2.Command(create_jobs=command([one])))
        alone.ClearField("key")
        assert together == alone


def test_a_large_job_does_not_stay_in_the_cache_of_settings() -> None:
    before = convert._independent_settings.cache_info()
    assert len(command([job(wait_reason="x" * 100_000)]).jobs) == 1
    assert convert._independent_settings.cache_info() == before


def test_both_forms_have_the_same_job_keys() -> None:
    rng = random.Random(1)
    policies: list[dict[str, Any]] = [{}, {"if_waiting": 2}, {"if_running": 3}, {"max_delay": {}}]
    for _ in range(20):
        jobs = [any_job(rng), *(job(key=rng.choice("aäb"), **rng.choice(policies)) for _ in range(3))]
        rng.shuffle(jobs)
        singly, packed = unpacked(jobs), command(jobs)
        assert packed.HasField("packed")
        assert packed.job_keys.keys == [one.key for one in jobs]
        assert (singly.job_keys, singly.fingerprint) == (packed.job_keys, packed.fingerprint)


def test_job_parts_has_the_field_numbers_of_job_and_every_kind_of_schedule() -> None:
    whole, parts = job_pb2.Job.DESCRIPTOR, JobParts.DESCRIPTOR
    assert all(field.number == whole.fields_by_name[field.name].number for field in parts.fields)
    kinds, known = ({field.name for field in one.oneofs_by_name["schedule"].fields} for one in (whole, parts))
    assert kinds == known


def test_a_job_with_a_tenant_and_a_key_of_its_own_is_checked_with_few_calls() -> None:
    count = 2_000
    jobs = [job(tenant=f"t{n}", concurrency_key=f"k{n}", retry={"max_attempts": 2}) for n in range(count)]
    with cProfile.Profile(builtins=False) as profiler:
        assert len(command(jobs).profiles) == count
    assert sum(entry.callcount for entry in profiler.getstats()) / count < 16


def test_cached_cron_schedules_have_the_ticks_that_are_computed_for_a_single_job(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rng = random.Random(1)
    expressions = ("* * * * * *", "*  * * * *", "* * * * *", "2 * * * *", "30 2 * * *", "2 8 * * 6", "0 0 29 2 *")
    crons: list[dict[str, Any]] = [
        *({"expression": one, "time_zone": zone} for one in expressions for zone in ("", "Europe/Berlin")),
        {"expression": "@every 5m"},
        {"expression": "1 * * * *", "more_expressions": ["3 * * * *"], "fold": job_pb2.FOLD_POLICY_BOTH},
        {"expression": "* * * * *", "end": {"seconds": START_MS // 1000 + 1_000}},
        {"expression": "* * * * *", "exclude": ["7 * * * *"]},
    ]
    request = job_pb2.BatchCreateJobsRequest(jobs=[job(run_at=None, cron=cron) for cron in crons], request_id="key")
    for later_ms in (-1, 0, 1, 60_000, 120_000, PERIOD_MS - 1, *(rng.randrange(2 * PERIOD_MS) for _ in range(20))):
        packed = convert_request(request, START_MS + later_ms, no_calendar).create_jobs
        with monkeypatch.context() as without_cache:
            without_cache.setattr(cached_crons, "_MOST_BYTES", 0)
            singly = unpacked(request.jobs, "key", START_MS + later_ms)
        assert packed.packed.schedules[:] == [one.schedule for one in singly.jobs]
        assert (packed.schedules[:], packed.fingerprint) == (singly.schedules[:], singly.fingerprint)


def test_a_cron_schedule_of_an_earlier_batch_costs_few_calls() -> None:
    jobs = [job(run_at=None, cron={"expression": f"{minute} * * * *"}) for minute in range(60)]
    command(jobs)
    with cProfile.Profile(builtins=False) as profiler:
        command(jobs)
    assert sum(entry.callcount for entry in profiler.getstats()) / len(jobs) < 12


def test_each_job_of_a_batch_gets_the_h_of_its_own_name() -> None:
    jobs = [job(name=f"n{number}", run_at=None, cron={"expression": "H * * * *"}) for number in range(5)]
    jobs += [job(handler=f"h{number}", run_at=None, cron={"expression": "H H * * *"}) for number in range(2)]
    plain, packed = unpacked(jobs), command(jobs)
    assert (packed.schedules, packed.fingerprint) == (plain.schedules, plain.fingerprint)
    assert packed.packed.schedules == [one.schedule for one in plain.jobs] == [1, 2, 3, 4, 5, 6, 7]


@pytest.mark.parametrize(
    ("bad", "field"),
    [
        (job(name=""), ".name"),
        (job(name="a\n"), ".name"),
        (job(name="n" * (limits.NAME_MAX_LENGTH + 1)), ".name"),
        (job(payload=bytes(limits.PAYLOAD_MAX_BYTES + 1)), ".payload"),
        (job(labels={"A": ""}), ".labels"),
        (job(labels={"a": "\u2028"}), ".labels[a]"),
        (job(labels={"a": "v" * (limits.LABEL_VALUE_MAX_LENGTH + 1)}), ".labels[a]"),
        (job(labels={str(number): "" for number in range(limits.LABELS_MAX_COUNT + 1)}), ".labels"),
        (job(run_at={"nanos": -1}), ".run_at"),
        (job(run_at=None), ".schedule"),
        (job(delay={"seconds": -1}), ".delay"),
        (job(start_delay={}), ".start_delay"),
        (job(run_at=None, cron={}), ".cron.expression"),
        (job(run_at=None, cron={"expression": "0 0 30 2 *"}), ".cron.expression"),
        (job(run_at=None, cron={"expression": "@daily", "gap": 9}), ".cron.gap"),
        (job(run_at=None, cron={"expression": "@daily"}, name=""), ".name"),
        (job(run_at=None, cron=job_pb2.Cron.FromString(DAILY + UNKNOWN_FIELD)), ".cron"),
        (job(id=1), ".id"),
        (job(key="a\n"), ".key"),
        (job(key="k" * (limits.JOB_KEY_MAX_LENGTH + 1)), ".key"),
        (job(key="k", name="n"), ".key"),
        (job(key="k", run_at=None, cron={"expression": "@daily"}), ".key"),
        (job(key="k", interval={"every": {"seconds": 5}}), ".key"),
        (job(key="k", dependencies={"job_ids": [1]}), ".key"),
        (job(if_waiting=1), ".if_waiting"),
        (job(if_running=1), ".if_running"),
        (job(max_delay={}), ".max_delay"),
        (job(key="k", if_waiting=9), ".if_waiting"),
        (job(key="k", if_running=-1), ".if_running"),
        (job(key="k", if_waiting=2, max_delay={}), ".max_delay"),
        (job(key="k", delay={"seconds": 2}, max_delay={"seconds": 1}), ".max_delay"),
        (job(priority=10), ".priority"),
        (job(tenant="a\n"), ".tenant"),
        (job(tenant="t" * (limits.TENANT_MAX_LENGTH + 1)), ".tenant"),
        (job(concurrency_key="k" * (limits.CONCURRENCY_KEY_MAX_LENGTH + 1)), ".concurrency_key"),
        (job(concurrency_limit=1), ".concurrency_limit"),
        (job(run_at=Timestamp.FromString(UNKNOWN_FIELD)), ".run_at"),
        (job(retry=job_pb2.RetryPolicy.FromString(UNKNOWN_FIELD)), ".retry"),
        (job_pb2.Job.FromString(job().SerializeToString() + UNKNOWN_FIELD), ""),
    ],
)
def test_an_invalid_job_after_valid_jobs_is_named(bad: job_pb2.Job, field: str) -> None:
    with pytest.raises(InvalidField) as refused:
        command([job(), job(name="good"), bad])
    assert refused.value.field == f"jobs[2]{field}"


@pytest.mark.parametrize(
    "corrupt",
    [
        lambda create: create.packed.names.pop(),
        lambda create: create.packed.labels[0].values.pop(),
        lambda create: create.packed.labels.add(key="a", jobs=[0], values=[""]),
        lambda create: create.packed.labels.add(key="b"),
        lambda create: create.packed.labels.add(key="b", jobs=[2], values=[""]),
        lambda create: create.packed.labels.add(key="b", jobs=[0, 0], values=["", ""]),
        lambda create: create.packed.labels.add(key="b" * 256, jobs=[0], values=[""]),
        lambda create: create.profiles.append(profile(dependency_rule=1).SerializeToString()),
    ],
)
def test_columns_are_refused_if_they_do_not_fit(
    tmp_path: Path, corrupt: Callable[[command_pb2.CreateJobs], object]
) -> None:
    create = command([job(labels={"a": "1"})] * 2)
    corrupt(create)
    node = Node(tmp_path)
    with closing(node.machine):
        assert isinstance(node.want(Rejected, create).error, InvalidField)
        assert node.table("jobs") == []


def test_a_job_with_name_labels_and_payload_costs_few_rows_bytes_and_calls(tmp_path: Path) -> None:
    count = 2_000
    jobs = [job(name=f"job-{n}", labels={"team": "a", "customer": str(n)}, payload=bytes(50)) for n in range(count)]
    node = Node(tmp_path)
    with closing(node.machine), cProfile.Profile(builtins=False) as profiler:
        node.want(JobsCreated, command(jobs))
    assert node.machine.dirty_ops / count < 3.05 + 1 / PAGE_IDS
    assert len(node.entries[-1]) / count < 85
    assert sum(entry.callcount for entry in profiler.getstats()) / count < 4
