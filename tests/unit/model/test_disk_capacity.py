"""The thresholds of free disk space: the reserve, the warning and the ballast."""

import pytest

from raftsched.model import disk_capacity
from raftsched.model.retention import SizeBudget

MIB, GIB = 1 << 20, 1 << 30


@pytest.mark.parametrize(
    ("total", "reserve"),
    [(400 * MIB, 100 * MIB), (2 * GIB, 256 * MIB), (20 * GIB, GIB), (100 * GIB, 2 * GIB), (4_096 * GIB, 2 * GIB)],
)
def test_the_reserve_scales_with_the_disk_and_a_warning_comes_earlier(total: int, reserve: int) -> None:
    assert disk_capacity.default_reserve(total) == reserve
    assert disk_capacity.is_nearly_short(2 * reserve - 1, total, reserve)
    assert not disk_capacity.is_nearly_short(total // 2, total, reserve)


def test_reusable_space_counts_only_while_the_disk_has_free_space_for_the_log() -> None:
    assert disk_capacity.usable_bytes(free=100, reusable=50) == 150
    assert disk_capacity.usable_bytes(free=100, reusable=5_000) == 400
    assert disk_capacity.usable_bytes(free=0, reusable=5_000) == 0


def test_a_shortage_ends_with_hysteresis() -> None:
    assert disk_capacity.is_short(99, 100, was_short=False)
    assert not disk_capacity.is_short(100, 100, was_short=False)
    assert disk_capacity.is_short(124, 100, was_short=True)
    assert not disk_capacity.is_short(125, 100, was_short=True)
    assert not disk_capacity.is_short(0, 0, was_short=False)


@pytest.mark.parametrize("free", [0, MIB, 20 * MIB, 60 * MIB])
@pytest.mark.parametrize("usable", [125 * MIB, 200 * MIB, 100 * GIB])
def test_enough_deleted_rows_end_the_shortage_and_bring_the_ballast_back(free: int, usable: int) -> None:
    reserve = 100 * MIB
    free += disk_capacity.bytes_to_release(free, usable - free, reserve)
    assert free < reserve
    assert not disk_capacity.is_short(disk_capacity.usable_bytes(free, usable - free), reserve, was_short=True)
    assert disk_capacity.ballast_size(free, usable - free, reserve) == 25 * MIB


def test_a_disk_with_ample_space_needs_no_release_or_ballast() -> None:
    assert disk_capacity.bytes_to_release(free=GIB, reusable=100 * GIB, reserve=100 * MIB) == 0
    assert disk_capacity.ballast_size(free=2 * GIB, reusable=0, reserve=100 * MIB) == 0


def test_a_removed_ballast_is_not_recreated_during_a_shortage() -> None:
    assert disk_capacity.ballast_size(free=110 * MIB, reusable=0, reserve=100 * MIB) == 0


def test_a_share_of_a_small_disk_leaves_room_for_the_log_and_the_reserve() -> None:
    assert [SizeBudget(percent=50).bytes_on(mib << 20) >> 20 for mib in (0, 500, 1_024, 10_240)] == [0, 50, 256, 5_120]
