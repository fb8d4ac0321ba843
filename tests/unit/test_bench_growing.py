"""docs/growing.md shows the output of the benchmarks' model of several clusters."""

from pathlib import Path

import pytest

from bench import growing


def test_the_page_shows_the_tables_of_the_model() -> None:
    page = (Path(__file__).parents[2] / "docs" / "growing.md").read_text()
    assert growing.placement_table() in page
    assert growing.midnight_table() in page
    assert f"take {growing.CLUSTERS} clusters" in page


@pytest.mark.parametrize("place", [growing.by_hash, growing.by_directory])
def test_splitting_and_placing_lose_no_load(place: growing.Placement) -> None:
    for fleet in growing.fleets(place, splits=True):
        assert [sum(column) for column in zip(*fleet, strict=True)] == pytest.approx([1, 1])


@pytest.mark.parametrize(("jitter_s", "wait_s"), [(0, 100), (100, 50), (300, 0)])
def test_a_half_busy_cluster_needs_twice_the_length_of_a_burst_as_jitter(jitter_s: int, wait_s: int) -> None:
    assert growing.longest_wait_s((0.0024, 0.012), jitter_s) == pytest.approx(wait_s)
