"""A busy node rate-limits its chores, and wakes up in time for the deferred ones."""

from unittest.mock import Mock

import pytest

from raftsched.node.chores import BUSY_EVERY_S, Chores


def test_an_idle_node_defers_no_chores() -> None:
    chores = Chores(Mock(side_effect=[1.0, 2.0]))
    assert [chores.poll(0.0, is_busy=False) for _ in range(2)] == [1.0, 2.0]


@pytest.mark.parametrize(("wait_s", "next_s"), [(1.0, BUSY_EVERY_S), (0.002, 0.002)])
def test_a_busy_node_defers_chores_but_not_beyond_their_due_time(wait_s: float, next_s: float) -> None:
    chores = Chores(Mock(side_effect=[wait_s, 2.0]))
    assert chores.poll(0.0, is_busy=True) == wait_s
    assert chores.poll(next_s / 2, is_busy=False) == next_s / 2
    assert chores.poll(next_s, is_busy=True) == 2.0


def test_one_run_follows_a_burst_of_entries_on_an_idle_node() -> None:
    chores = Chores(Mock(side_effect=[10.0, 2.0]))
    chores.poll(0.0, is_busy=False)
    assert chores.poll(1.0, is_busy=True) == pytest.approx(BUSY_EVERY_S)
    assert chores.poll(1.01, is_busy=True) == pytest.approx(BUSY_EVERY_S - 0.01)
    assert chores.poll(1.0 + BUSY_EVERY_S, is_busy=True) == 2.0


def test_hurried_chores_are_done_in_the_next_step() -> None:
    chores = Chores(Mock(side_effect=[1.0, 2.0]))
    chores.poll(0.0, is_busy=True)
    chores.hurry()
    assert chores.poll(0.0, is_busy=True) == 2.0
