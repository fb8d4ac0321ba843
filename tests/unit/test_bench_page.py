"""The published figures agree with the result files."""

import re
from pathlib import Path

import pytest

from bench import page


@pytest.mark.parametrize("path", page.PAGES, ids=lambda path: path.name)
def test_a_page_has_the_figures_of_the_results(path: Path) -> None:
    text = path.read_text(encoding="utf-8")
    assert "<!-- generated: " in text
    assert text == page.rewritten(path), "run python -m bench.page"


def test_every_result_is_published() -> None:
    linked = re.findall(r"bench/results/([\w.]+)\)", page.PAGES[0].read_text(encoding="utf-8"))
    assert set(linked) == {path.name for path in page.RESULTS.iterdir()}


def test_numbers_have_three_digits() -> None:
    assert [page.number(value) for value in (37_278, 1_234_567, 9.52, 0.07)] == ["37,300", "1,230,000", "9.52", "0.07"]


@pytest.mark.parametrize(("drain_s", "said"), [(70.0, "2 were lost"), (None, "2 had not run at the end,")])
def test_ticks_that_still_wait_are_not_called_lost(drain_s: float | None, said: str) -> None:
    note = page.ticks_note({"drain_s": drain_s, "ticks": 9, "lost": 2, "ran_twice": 0})
    assert note == f" Of 9 ticks, {said} and 0 ran twice."
