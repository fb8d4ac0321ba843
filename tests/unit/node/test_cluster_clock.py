"""Which time a node believes when its own clock and its peers' clocks differ."""

import pytest

from raftsched.node.cluster_clock import BOUND_MS, LOG_UNDECIDED_EVERY_S, REPORT_LIFE_S, ClusterClock
from tests.unit.dispatch.support import ManualClock

HOUR_MS = 3_600_000


class Node:
    """A node whose machine clock a test can move away from the true time, which its peers report."""

    def __init__(self, *, peers: int = 2) -> None:
        self.machine = ManualClock(now_s=100.0, wall=10_000_000)
        self.true_ms = 10_000_000
        self.clock = ClusterClock(self.machine, members=peers + 1)
        self.peers = peers
        self.receive_reports()

    def pass_time(self, milliseconds: int) -> None:
        self.true_ms += milliseconds
        self.machine.wall += milliseconds
        self.machine.now_s += milliseconds / 1000

    def receive_reports(self, *, late_ms: int = 0) -> None:
        for peer in range(2, 2 + self.peers):
            self.clock.reported(peer, self.true_ms - late_ms)

    def jump(self, milliseconds: int) -> None:
        self.machine.wall += milliseconds

    def error_ms(self) -> int:
        return self.clock.wall_ms() - self.true_ms


@pytest.fixture
def node() -> Node:
    return Node()


def test_a_clock_that_agrees_is_followed(node: Node) -> None:
    node.pass_time(5_000)
    assert node.error_ms() == 0
    assert node.clock.is_trusted


def test_a_slewing_clock_is_followed(node: Node) -> None:
    for _ in range(100):
        node.pass_time(100)
        node.machine.wall += 1
        node.clock.wall_ms()
    assert node.error_ms() == 100


@pytest.mark.parametrize("jump_ms", [HOUR_MS, -8 * HOUR_MS])
def test_a_jump_is_ignored_before_the_peers_report_and_after_they_contradict_it(node: Node, jump_ms: int) -> None:
    node.jump(jump_ms)
    assert node.error_ms() == 0
    node.pass_time(400)
    assert node.error_ms() == 0
    node.receive_reports()
    assert not node.clock.is_trusted
    for _ in range(20):
        node.pass_time(500)
        node.receive_reports()
        assert abs(node.error_ms()) <= 1


def test_a_clock_that_is_set_right_is_believed_again(node: Node) -> None:
    node.jump(HOUR_MS)
    node.receive_reports()
    node.jump(-HOUR_MS)
    node.receive_reports()
    assert node.clock.is_trusted
    assert node.error_ms() == 0


def test_a_jump_that_all_clocks_make_is_followed(node: Node) -> None:
    node.pass_time(100)
    node.jump(HOUR_MS)
    node.true_ms += HOUR_MS
    assert node.error_ms() == -HOUR_MS
    node.receive_reports()
    assert node.clock.is_trusted
    assert node.error_ms() == 0


def test_a_node_that_starts_with_a_wrong_clock_learns_the_time_from_the_others() -> None:
    node = Node(peers=0)
    node.peers = 2
    node.clock = ClusterClock(node.machine, members=3)
    node.jump(HOUR_MS)
    node.receive_reports()
    assert not node.clock.is_trusted
    assert not node.clock.may_lead
    assert abs(node.error_ms()) <= 1


def test_a_node_does_not_lead_before_it_knows_a_majority_of_clocks() -> None:
    clock = ClusterClock(ManualClock(), members=3)
    assert not clock.may_lead
    clock.reported(2, 1_000_000)
    assert clock.may_lead


def test_a_single_node_uses_its_own_clock() -> None:
    machine = ManualClock()
    clock = ClusterClock(machine, members=1)
    machine.wall += HOUR_MS
    assert clock.may_lead
    assert clock.wall_ms() == machine.wall


def test_one_wrong_peer_does_not_matter(node: Node) -> None:
    node.clock.reported(2, node.true_ms + HOUR_MS)
    assert node.clock.is_trusted
    assert node.error_ms() == 0


def test_a_peers_corrected_clock_replaces_its_earlier_reports(node: Node) -> None:
    node.clock.reported(2, node.true_ms + HOUR_MS)
    node.pass_time(500)
    node.clock.reported(2, node.true_ms)
    # If node 2's earlier report still counted, the wrong clocks would now be a majority.
    node.clock.reported(3, node.true_ms + HOUR_MS)
    assert node.clock.is_trusted
    assert node.error_ms() == 0


def test_delayed_reports_do_not_make_a_clock_untrusted(node: Node) -> None:
    for _ in range(3):
        node.pass_time(500)
        node.receive_reports(late_ms=2 * BOUND_MS)
    assert node.clock.is_trusted


def test_one_differing_peer_does_not_make_a_steady_clock_untrusted() -> None:
    node = Node()
    node.pass_time(int(REPORT_LIFE_S * 1000) + 1)
    node.clock.reported(2, node.true_ms + HOUR_MS)
    assert node.clock.is_trusted


def test_of_two_clocks_that_differ_the_one_that_jumped_is_not_believed() -> None:
    node = Node()
    node.pass_time(int(REPORT_LIFE_S * 1000) + 1)
    node.jump(HOUR_MS)
    node.clock.reported(2, node.true_ms)
    assert not node.clock.may_lead
    assert node.error_ms() == 0


def test_a_wrong_clock_is_not_believed_for_reports_that_waited_while_the_node_was_paused() -> None:
    """The stale reports are further from the true time than the wrong clock is."""
    node = Node(peers=4)
    node.jump(10_000)
    node.receive_reports()
    node.pass_time(30_000)
    for peer, late_ms in ((3, 13_000), (4, 22_000)):
        node.clock.reported(peer, node.true_ms - late_ms)
        assert not node.clock.may_lead
        assert abs(node.error_ms()) <= 1


def test_of_two_clocks_that_never_agreed_neither_leads() -> None:
    clock = ClusterClock(ManualClock(wall=10_000_000), members=3)
    clock.reported(2, 10_000_000 + HOUR_MS)
    assert not clock.may_lead
    clock.reported(3, 10_000_000)
    assert clock.may_lead


def test_a_disagreement_of_clocks_is_logged_once_and_then_rarely(caplog: pytest.LogCaptureFixture) -> None:
    machine = ManualClock(now_s=100.0, wall=10_000_000)
    clock = ClusterClock(machine, members=3)

    def receive_reports_for(seconds: float) -> int:
        """Receives reports for `seconds`, and returns the number of log records so far."""
        until_s = machine.now_s + seconds
        while machine.now_s < until_s:
            machine.now_s += 1
            machine.wall += 1_000
            clock.reported(2, machine.wall + HOUR_MS)
        return len(caplog.records)

    assert receive_reports_for(REPORT_LIFE_S) == 0, "the third node may be about to decide it"
    assert receive_reports_for(LOG_UNDECIDED_EVERY_S / 2) == 1
    assert vars(caplog.records[0])["others_ahead_ms"] == {2: HOUR_MS}
    assert receive_reports_for(LOG_UNDECIDED_EVERY_S) == 2
    clock.reported(3, machine.wall)
    assert clock.may_lead
    assert receive_reports_for(LOG_UNDECIDED_EVERY_S) == 2


def test_expired_reports_are_ignored(node: Node) -> None:
    node.pass_time(int(REPORT_LIFE_S * 1000) + 1)
    assert node.clock.offset_ms() is None


def test_clocks_of_nodes_that_left_do_not_count_and_those_of_new_ones_do() -> None:
    node = Node(peers=2)
    node.jump(HOUR_MS)
    node.receive_reports()
    assert not node.clock.is_trusted
    node.clock.sync_members(1, [])
    assert node.clock.may_lead, "alone"
    node.clock.sync_members(3, [2, 3])
    assert node.clock.offset_ms() is None, "the peers must report again"
    node.receive_reports()
    assert node.clock.offset_ms() == -HOUR_MS


def test_while_others_are_away_two_wrong_clocks_of_five_are_not_believed() -> None:
    node = Node(peers=4)
    for _ in range(20):
        node.pass_time(500)
        # Nodes 4 and 5 have stopped reporting.
        for peer in (2, 3):
            node.clock.reported(peer, node.true_ms + HOUR_MS)
    assert node.error_ms() == 0
    node.clock.reported(4, node.true_ms)
    assert node.clock.is_trusted


def test_a_node_that_starts_among_wrong_clocks_waits_for_a_majority() -> None:
    machine = ManualClock(now_s=100.0, wall=10_000_000)
    clock = ClusterClock(machine, members=5)
    for peer in (2, 3):
        clock.reported(peer, 10_000_000 + HOUR_MS)
    assert not clock.may_lead
    for peer in (4, 5):
        clock.reported(peer, 10_000_000)
    assert clock.may_lead
    assert clock.wall_ms() == 10_000_000
