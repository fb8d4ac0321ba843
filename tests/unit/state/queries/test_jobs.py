"""Tests reads of jobs: derived states, filters, and pages that neither repeat nor miss a job while others change."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.api.search.filters import resolved_job_filter
from raftsched.model.errors import StoreCorrupt, UnknownName
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.jobs import find_job_by_name, get_job, get_whole_job
from raftsched.state.queries.search.jobs import by_id
from raftsched.store import keys, rows
from raftsched.v1 import job_pb2
from raftsched.v1.job_pb2 import JobFilter
from tests.unit.state.support.queries import Rows
from tests.unit.state.support.searches import page_of


@pytest.fixture
def state(tmp_path: Path) -> Iterator[Rows]:
    state = Rows.at(tmp_path)
    yield state
    state.store.close()


def ids(state: Rows, wanted: JobFilter | None = None, *, after_id: int = 0, limit: int = 1_000) -> list[int]:
    with state.store.read() as view:
        return page_of(by_id(view, wanted or JobFilter(), after_id), limit)[0]


def job_state(state: Rows, job: int) -> int:
    with state.store.read() as view:
        record = get_job(view, job)
    assert record is not None
    return record.state


def test_a_job_is_found_by_id_with_all_it_refers_to(state: Rows) -> None:
    profile = state.add_profile(handler="reports.nightly")
    job = state.add_job(profile, name="nightly", labels={"team": "billing"}, payload=b"\x00data")
    with state.store.read() as view:
        record = get_whole_job(view, job)
    assert record is not None
    assert (record.row.name, record.row.labels, record.payload) == ("nightly", {"team": "billing"}, b"\x00data")
    assert (record.profile.handler, record.schedule, record.waits) == ("reports.nightly", None, True)


@pytest.mark.parametrize("job", [0, 2, keys.MAX_ID])
def test_an_unknown_id_is_no_job(state: Rows, job: int) -> None:
    state.add_job(state.add_profile())
    with state.store.read() as view:
        assert get_job(view, job) is None


def test_a_name_belongs_to_its_namespace(state: Rows) -> None:
    job = state.add_job(state.add_profile(), name="nightly")
    state.store.put(state.store.tables.names, keys.job_name("default", "nightly"), keys.pack_id(job))
    state.store.commit()
    with state.store.read() as view:
        found = find_job_by_name(view, "default", "nightly")
        assert found is not None
        assert found.id == job
        assert find_job_by_name(view, "other", "nightly") is None
        assert find_job_by_name(view, "default", "x" * 10_000) is None


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (ExecutionState.PENDING, job_pb2.JOB_STATE_ACTIVE),
        (ExecutionState.LEASED, job_pb2.JOB_STATE_ACTIVE),
        (ExecutionState.RUNNING, job_pb2.JOB_STATE_ACTIVE),
        (ExecutionState.FAILED, job_pb2.JOB_STATE_ACTIVE),
        (ExecutionState.SUCCEEDED, job_pb2.JOB_STATE_SUCCEEDED),
        (ExecutionState.DEAD_LETTER, job_pb2.JOB_STATE_DEAD_LETTER),
        (ExecutionState.CANCELLED, job_pb2.JOB_STATE_CANCELLED),
    ],
)
def test_the_state_of_a_fired_one_off_follows_from_its_execution(
    state: Rows, status: ExecutionState, expected: int
) -> None:
    profile = state.add_profile()
    execution = state.add_execution(1, profile, status=status)
    job = state.add_job(profile, state=rows.JOB_FIRED, last_execution=execution)
    assert job_state(state, job) == expected


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (rows.JOB_WAITING, job_pb2.JOB_STATE_SCHEDULED),
        (rows.JOB_AWAITING_TICKS, job_pb2.JOB_STATE_SCHEDULED),
        (rows.JOB_CANCELLED, job_pb2.JOB_STATE_CANCELLED),
    ],
)
def test_the_state_of_other_jobs_follows_from_their_row_alone(state: Rows, stored: int, expected: int) -> None:
    profile = state.add_profile()
    execution = state.add_execution(1, profile, status=ExecutionState.DEAD_LETTER)
    assert job_state(state, state.add_job(profile, state=stored, last_execution=execution)) == expected


def test_a_dangling_reference_is_reported_as_corruption(state: Rows) -> None:
    job = state.add_job(state.add_profile(), state=rows.JOB_FIRED, last_execution=77)
    with state.store.read() as view, pytest.raises(StoreCorrupt):
        get_job(view, job)


def test_jobs_are_listed_in_order_of_id(state: Rows) -> None:
    profile = state.add_profile()
    jobs = [state.add_job(profile) for _ in range(300)]
    assert ids(state) == jobs
    assert ids(state, after_id=290) == jobs[290:]
    assert ids(state, after_id=300) == []
    assert ids(state, after_id=keys.MAX_ID) == []


def test_every_condition_of_a_filter_must_hold(state: Rows) -> None:
    plain = state.add_profile(namespace="a", queue="q1", handler="x")
    other = state.add_profile(namespace="b", queue="q2", handler="y")
    first = state.add_job(plain, labels={"team": "red", "tier": "1"})
    second = state.add_job(plain, labels={"team": "blue"})
    third = state.add_job(other, labels={"team": "red"}, state=rows.JOB_CANCELLED)
    assert ids(state, JobFilter(namespace="a")) == [first, second]
    assert ids(state, JobFilter(queue="q2")) == [third]
    assert ids(state, JobFilter(handler="x")) == [first, second]
    assert ids(state, JobFilter(labels={"team": "red"})) == [first, third]
    assert ids(state, JobFilter(labels={"team": "red", "tier": "1"})) == [first]
    assert ids(state, JobFilter(labels={"team": "red", "tier": "2"})) == []
    assert ids(state, JobFilter(labels={"tea": "mred"})) == []
    assert ids(state, JobFilter(state=job_pb2.JOB_STATE_CANCELLED)) == [third]
    assert ids(state, JobFilter(state=job_pb2.JOB_STATE_SCHEDULED, namespace="b")) == []
    assert ids(state, JobFilter(namespace="a", queue="q2")) == []


@pytest.mark.parametrize(
    ("wanted", "field"),
    [
        (JobFilter(namespace="nowhere"), "filter.namespace"),
        (JobFilter(queue="nothing"), "filter.queue"),
        (JobFilter(queue="q" * 2_000), "filter.queue"),
    ],
)
def test_a_name_that_no_job_ever_had_is_an_error(state: Rows, wanted: JobFilter, field: str) -> None:
    state.add_job(state.add_profile())
    with state.store.read() as view, pytest.raises(UnknownName) as caught:
        resolved_job_filter(view, wanted)
    assert caught.value.field == field


def test_the_default_names_are_known_before_any_job_exists(state: Rows) -> None:
    with state.store.read() as view:
        wanted = resolved_job_filter(view, JobFilter(namespace="default", queue="default"))
    assert ids(state, wanted) == []


def test_a_page_ends_after_a_bounded_number_of_rows_even_without_a_match(state: Rows) -> None:
    common, rare = state.add_profile(handler="common"), state.add_profile(handler="rare")
    for _ in range(50):
        state.add_job(common)
    job = state.add_job(rare)
    wanted = JobFilter(handler="rare")
    with state.store.read() as view:
        assert page_of(by_id(view, wanted, 0), max_cost=40) == ([], 50)
        assert page_of(by_id(view, wanted, 50), max_cost=40) == ([job], None)


def test_the_last_full_page_says_that_it_is_the_last(state: Rows) -> None:
    profile = state.add_profile()
    for _ in range(10):
        state.add_job(profile)
    with state.store.read() as view:
        assert page_of(by_id(view, JobFilter(), 0), 10)[1] is None
        assert page_of(by_id(view, JobFilter(), 0), 9)[1] == 9


def test_jobs_that_stay_are_listed_once_while_others_come_and_go(state: Rows) -> None:
    profile = state.add_profile()
    rng = random.Random(7)
    staying = {state.add_job(profile) for _ in range(200)}
    leaving = {state.add_job(profile) for _ in range(200)}
    seen: list[int] = []
    position: int | None = 0
    while position is not None:
        with state.store.read() as view:
            found, position = page_of(by_id(view, JobFilter(), position), rng.randint(1, 20), rng.randint(1, 30))
        seen += found
        if len(seen) < 300:
            state.add_job(profile)
        for job in rng.sample(sorted(leaving), min(3, len(leaving))):
            leaving.discard(job)
            state.delete_job(job)
    assert len(seen) == len(set(seen))
    assert staying <= set(seen)
    assert seen == sorted(seen)
