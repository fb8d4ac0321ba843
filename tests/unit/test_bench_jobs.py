"""The benchmarks preload stores that behave like real ones."""

from pathlib import Path

from bench.registry import drain
from bench.support.fill import Due, Registry, _portions
from bench.support.measure import environments
from bench.support.pages import pages_of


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
    assert set(costs) == {"find", "fire", "lease", "ack", "commit", "find_and_fire"}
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
