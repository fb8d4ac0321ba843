"""Unit tests of the simulator's components: network, timeline, event loop, disk and the check of dedup keys."""

import random
from pathlib import Path

import lmdb
import pytest

from tests.sim.checks.dedup_watch import Done, KeyBook
from tests.sim.world.disk import MAP_BYTES, undo_newest_commit
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Connection, Network
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

pytestmark = pytest.mark.suite("short")


@pytest.fixture
def timeline() -> Timeline:
    return Timeline()


@pytest.fixture
def network(timeline: Timeline) -> Network:
    return Network(timeline, random.Random(1))


class End:
    """One end of a connection, which records its messages and disconnections."""

    def __init__(self, connection: Connection, party: int) -> None:
        self.got: list[int] = []
        self.losses = 0
        connection.listen(party, self.got.append, self._lost)

    def _lost(self) -> None:
        self.losses += 1


def connected(network: Network) -> tuple[Connection, End, End]:
    connection = network.open(1, 2)
    return connection, End(connection, 1), End(connection, 2)


def test_messages_arrive_in_the_order_they_were_sent(timeline: Timeline, network: Network) -> None:
    connection, _, b = connected(network)
    for number in range(100):
        connection.send(1, number)
    timeline.run_until(SECOND_US)
    assert b.got == list(range(100))


def test_a_short_cut_delays_and_a_long_one_breaks(timeline: Timeline, network: Network) -> None:
    connection, a, b = connected(network)
    network.cut([(1, 2)])
    connection.send(1, 7)
    connection.send(2, 8)
    timeline.run_until(SECOND_US)
    assert (a.got, b.got) == ([8], [])
    network.heal()
    timeline.run_until(20 * SECOND_US)
    assert (b.got, a.losses) == ([7], 0)
    network.cut([(2, 1)])
    timeline.run_until(60 * SECOND_US)
    assert connection.is_broken
    assert (a.losses, b.losses) == (1, 1)


def test_messages_in_flight_are_lost_when_a_connection_breaks(timeline: Timeline, network: Network) -> None:
    connection, _, b = connected(network)
    connection.send(1, 7)
    connection.break_off()
    timeline.run_until(SECOND_US)
    assert (b.got, b.losses) == ([], 1)


def test_a_half_open_connection_is_reset_when_the_partition_heals(timeline: Timeline, network: Network) -> None:
    connection, a, _ = connected(network)
    network.cut([(2, 1)])
    connection.shut(2)
    network.heal()
    connection.send(1, 7)
    timeline.run_until(SECOND_US)
    assert a.losses == 1


def test_a_graceful_close_delivers_pending_messages_first(timeline: Timeline, network: Network) -> None:
    connection, _, b = connected(network)
    connection.send(1, 7)
    connection.end(1)
    timeline.run_until(SECOND_US)
    assert (b.got, b.losses) == ([7], 1)


def test_events_of_one_moment_happen_in_the_order_they_were_planned(timeline: Timeline) -> None:
    happened: list[int] = []
    for number in range(10):
        timeline.after(5, lambda number=number: happened.append(number))
    timeline.run_until(10)
    assert happened == list(range(10))


def test_a_paused_event_loop_runs_its_due_callbacks_after_the_resume(timeline: Timeline) -> None:
    loop, ran = SimLoop(timeline), []
    loop.pause()
    loop.call_later(1.0, lambda: ran.append(timeline.now_us))
    timeline.run_until(5 * SECOND_US)
    assert not ran
    loop.resume()
    timeline.run_until(6 * SECOND_US)
    assert len(ran) == 1
    assert ran[0] >= 5 * SECOND_US


def test_a_power_loss_undoes_the_newest_commit_alone(tmp_path: Path) -> None:
    environment = lmdb.open(str(tmp_path), map_size=MAP_BYTES, metasync=False, lib_version=0)
    for number in range(5):
        with environment.begin(write=True) as txn:
            txn.put(b"%d" % number, b"")
    environment.close()
    assert undo_newest_commit(tmp_path / "data.mdb")
    environment = lmdb.open(str(tmp_path), map_size=MAP_BYTES, lib_version=0)
    with environment.begin() as txn:
        assert [key for key, _ in txn.cursor()] == [b"0", b"1", b"2", b"3"]
    environment.close()


def test_a_second_completion_of_a_key_is_a_violation_only_if_the_keep_times_overlap() -> None:
    # Seed 7421518: the response to the first completion took three seconds, and the key expired after two.
    book = KeyBook()
    later = Done(token=2, result=b"2", confirmed_ms=2_100, until_ms=4_100)
    book.confirm("key", later)
    book.confirm("key", Done(token=1, result=b"1", confirmed_ms=3_000, until_ms=2_000))
    assert book.done["key"] == later
    with pytest.raises(Violation, match="done by 2, and done again by 1"):
        book.confirm("key", Done(token=1, result=b"1", confirmed_ms=3_000, until_ms=2_200))
