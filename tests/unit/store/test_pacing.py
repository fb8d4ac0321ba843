"""Long reads yield to jobs, share one allowance, and always end."""

import heapq
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.store import pacing
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.image import open_image
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.pacing import PacedRead
from raftsched.store.scan import Scan
from tests.unit.store.fake_node import FakeNode

SHARE, BEHIND_SHARE = 1 / 5, 1 / 20


def read(node: FakeNode, piece_s: float, total_s: float = 1.0) -> None:
    paced = PacedRead(node.pace())
    while node.reads_s < total_s:
        node.read_for(piece_s)
        paced.give_way()


def read_at_once(node: FakeNode, slices_s: list[float], seconds: float) -> list[float]:
    """Runs one endless read for each size of slice. Returns the CPU time that each has got."""
    pace, got_s = node.pace(), [0.0] * len(slices_s)

    def waits_s(number: int) -> Iterator[float]:
        paced = PacedRead(pace)
        while True:
            node.read_for(slices_s[number])
            got_s[number] += slices_s[number]
            yield from paced.pause()

    sleeping = [(0.0, number, waits_s(number)) for number in range(len(slices_s))]
    while node.now_s < seconds:
        due_s, number, waits = heapq.heappop(sleeping)
        node.sleep(max(0.0, due_s - node.now_s))
        wait_s = next(waits)
        heapq.heappush(sleeping, (node.now_s + wait_s, number, waits))
    return got_s


def test_a_read_on_an_idle_node_never_sleeps_but_lets_the_event_loop_run() -> None:
    read(node := FakeNode(has_work=False), 0.002)
    assert node.now_s == node.reads_s
    assert node.loop_turns == pytest.approx(500, abs=1)


def test_a_short_read_does_not_pause() -> None:
    read(node := FakeNode(), pacing.SLICE_S / 10, total_s=pacing.SLICE_S / 2)
    assert (node.jobs_s, node.loop_turns) == (0, 0)


@pytest.mark.parametrize("piece_s", [0.000_1, 0.003, 0.04])
@pytest.mark.parametrize("cores", [1.0, 0.15], ids=["own machine", "saturated machine"])
@pytest.mark.parametrize(("lags", "share"), [(False, SHARE), (True, BEHIND_SHARE)], ids=["current", "behind"])
def test_a_read_gets_its_share_of_a_node_that_is_always_busy(
    piece_s: float, cores: float, lags: bool, share: float
) -> None:
    read(node := FakeNode(lags=lags, cores=cores), piece_s)
    assert node.share_of_reads == pytest.approx(share, rel=0.05)


def test_a_pause_ends_when_the_jobs_are_done() -> None:
    paced = PacedRead((node := FakeNode()).pace())
    node.read_for(0.01)
    waits_s = paced.pause()
    assert [next(waits_s), next(waits_s)] == [0, 0.01]
    node.has_work = False
    assert list(waits_s) == []


def test_the_work_of_idle_times_is_not_paid_for_later() -> None:
    paced = PacedRead((node := FakeNode(has_work=False)).pace())
    for number in range(1_001):
        node.has_work = number == 1_000
        node.read_for(0.002)
        paced.give_way()
    assert 0 < node.jobs_s <= 0.002 * (pacing.PAUSE_RATIO + 1)


def test_a_read_ends_although_the_core_thread_hangs() -> None:
    read(node := FakeNode(hangs=True), 0.002)
    assert node.now_s < 1.1 * pacing.MOST_STRETCH * pacing.PAUSE_RATIO


@pytest.mark.parametrize(("late_s", "made_up_s"), [(0.04, 0.01), (60.0, pacing.MOST_CREDIT_S)])
def test_a_read_makes_up_for_a_long_pause_within_a_bound(late_s: float, made_up_s: float) -> None:
    paced = PacedRead((node := FakeNode()).pace())
    for _ in paced.pause():
        node.sleep(late_s)
    while node.jobs_s == late_s:
        node.read_for(0.002)
        paced.give_way()
    assert node.reads_s == pytest.approx(made_up_s, abs=0.003)


@pytest.mark.parametrize("slices_s", [[0.003] * 2, [0.003] * 8, [0.04, 0.001], [0.02, 0.005, 0.005, 0.001]])
def test_reads_divide_one_share_equally_whatever_their_slices(slices_s: list[float]) -> None:
    got_s = read_at_once(node := FakeNode(), slices_s, 10.0)
    assert node.share_of_reads == pytest.approx(SHARE, rel=0.1)
    assert got_s == pytest.approx([node.reads_s / len(slices_s)] * len(slices_s), rel=0.15)


def test_a_search_does_not_wait_for_the_pause_of_a_backup() -> None:
    backup = PacedRead(pace := (node := FakeNode()).pace())
    node.read_for(pacing.LONGEST_SLICE_S)
    with closing(backup.pause()) as waits_s:
        next(waits_s)
        search = PacedRead(pace)
        node.read_for(0.002)
        search.give_way()
    assert node.jobs_s == pytest.approx(2 * pacing.PAUSE_RATIO * 0.002, abs=0.002_1)


def test_a_cancelled_read_leaves_its_part_to_the_others() -> None:
    pace = (node := FakeNode()).pace()
    with closing(PacedRead(pace).pause()) as waits_s:
        next(waits_s)
    paced = PacedRead(pace)
    node.read_for(0.002)
    paced.give_way()
    assert node.jobs_s == pytest.approx(pacing.PAUSE_RATIO * 0.002, abs=0.002_1)


class Reading(FakeNode):
    """Charges the reader for each look at its clock, and checks that it sleeps outside any read transaction."""

    store: Store

    def thread_time(self) -> float:
        self.read_for(pacing.SLICE_S)
        return self.reads_s

    def sleep(self, seconds: float) -> None:
        assert not self.store._readers
        super().sleep(seconds)


def test_scans_pause_at_the_pace_of_their_store_without_holding_a_transaction(tmp_path: Path) -> None:
    with closing(Store(tmp_path / "state", durable=False)) as store:
        store.put(store.tables.meta, meta_keys.META_STATE, meta_rows.StateRow(applied_index=1).pack())
        for number in range(3_000):
            store.put(store.tables.jobs, b"%08d" % number, b"row")
        store.commit()
        node = Reading()
        node.store, store.pace = store, node.pace()
        with closing(Scan(store)) as scan:
            scan.begin(lambda _view: None)
            content_hash(scan)
        assert (node.loop_turns, node.jobs_s > 0) == (4, True)
        with open_image(store, passes=1) as image:
            image.write_to(tmp_path / "image")
        assert node.loop_turns == 8
