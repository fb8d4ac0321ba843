"""The benchmarks preload stores that behave like real ones."""

from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import numpy as np

from bench.apply_hot_path import START_MS, Bench
from bench.midnight.columns import Templates, batches, draw
from bench.midnight.load import ZONES, hourly, settings_of
from bench.midnight.stores import create_columns, create_jobs
from bench.registry import drain
from bench.support.fill import Due, Registry, _portions
from bench.support.measure import environments
from bench.support.pages import pages_of
from raftsched.api.jobs import messages
from raftsched.client import JobSpec
from raftsched.state.queries.jobs import get_whole_job
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2


def test_due_jobs_are_spread_over_the_batches() -> None:
    portions = list(_portions(25_000, [Due(1, 5_001)]))
    assert [size for size, _ in portions] == [10_000, 10_000, 5_000]
    assert sum(due for _, (due,) in portions) == 5_001
    assert all(abs(due - size / 5) <= 1 for size, (due,) in portions)


def test_due_jobs_take_the_given_fraction_of_as_many_batches_as_they_need() -> None:
    portions = list(_portions(100_000, [Due(1, 3_000, share=0.1), Due(2, 100)]))
    assert [due for _, (due, _) in portions] == [0, 0, 0, 1_000, 0, 0, 1_000, 0, 0, 1_000]
    assert [due for _, (_, due) in portions] == [10] * 10


def test_a_bulk_loaded_registry_fires_what_is_due_and_nothing_else(tmp_path: Path) -> None:
    registry = Registry(tmp_path / "state")
    due_ms = registry.now_ms + 1_000
    due = registry.add(400, [Due(due_ms, 50)], later_ms=due_ms + 86_400_000)
    assert len(set(due)) == 50
    costs = drain(registry, 50, due_ms)
    assert set(costs) == {"find", "fire", "lease", "ack", "commit", "find_and_fire", "relative_fire"}
    assert registry.machine.counters.executions == 50
    next_ms = registry.machine.next_due_ms(range(32))
    assert next_ms is not None
    assert next_ms >= due_ms + 86_400_000
    registry.close()
    again = Registry(tmp_path / "state")
    assert again.jobs == 400
    again.close()


def test_pages_in_use_and_free_ones_make_up_the_file(tmp_path: Path) -> None:
    registry = Registry(tmp_path / "state")
    registry.add(20_000, later_ms=registry.now_ms + 86_400_000)
    registry.close()
    (environment,) = environments(tmp_path)
    pages = pages_of(environment)
    assert pages.used > 100
    assert pages.page_bytes * (pages.used + pages.free) <= (environment / "data.mdb").stat().st_size


def test_exactly_the_wanted_number_of_jobs_is_chosen() -> None:
    numbers, is_chosen = map(np.concatenate, zip(*batches(np.random.default_rng(1), 25_000, 501), strict=True))
    assert numbers.tolist() == list(range(25_000))
    assert is_chosen.sum() == 501


def _jobs(directory: Path) -> list[job_pb2.Job]:
    with closing(Store(directory)) as store, store.read() as view:
        records = [get_whole_job(view, job + 1) for job in range(view.state().jobs)]
    jobs = [messages.job_message(record) for record in records if record]
    for job in jobs:
        # An etag depends on the order in which profiles and schedules were interned.
        job.ClearField("etag")
    return jobs


def test_columns_create_the_same_jobs_as_requests(tmp_path: Path) -> None:
    first, numbers = datetime.fromtimestamp(START_MS / 1_000 + 60, UTC), np.arange(150)
    schedules = [{"every": timedelta(seconds=9_800), "start": first}, *(hourly(first, zone) for zone in ZONES[:2])]
    jobs = draw(np.random.default_rng(1), numbers, numbers % 3, np.where(numbers % 3, 0, START_MS + 60_000))
    assert jobs.fails.any()
    quick, slow = Bench(tmp_path / "quick", 1_000), Bench(tmp_path / "slow", 1_000)
    with closing(quick.machine), closing(slow.machine):
        create_columns(quick, [Templates(schedules, START_MS).command(jobs)], len(numbers))
        rows = zip(*(column.tolist() for column in jobs), strict=True)
        create_jobs(slow, (JobSpec(**settings_of(*row[:4]), **schedules[row[4]]) for row in rows))
        slow.commit()
    stored = _jobs(tmp_path / "quick")
    assert len(stored) == len(numbers)
    assert stored == _jobs(tmp_path / "slow")
