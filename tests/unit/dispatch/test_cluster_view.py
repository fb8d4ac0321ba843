"""Links are judged by the views of all nodes."""

from dataclasses import replace

from raftsched.dispatch.cluster_view import PeerView, link_faults

ONE, TWO, THREE = (PeerView(node, f"n{node}:1", connected=True, match_index=0) for node in (1, 2, 3))


def test_one_end_suffices_to_name_a_link() -> None:
    peers = ONE, TWO, replace(THREE, poor_links=frozenset({2}))
    assert link_faults(peers) == [(2, "The link between node 2 and node 3 is down, or loses packets.")]


def test_the_node_with_most_poor_links_is_blamed() -> None:
    peers = replace(ONE, poor_links=frozenset({3})), replace(TWO, poor_links=frozenset({3})), THREE
    assert [node for node, _ in link_faults(peers)] == [3, 3]


def test_links_to_a_learner_or_to_a_node_that_is_down_are_no_faults() -> None:
    for third in (replace(THREE, is_silent=True), replace(THREE, connected=False), replace(THREE, is_voter=False)):
        assert not link_faults((ONE, replace(TWO, poor_links=frozenset({3})), third))
