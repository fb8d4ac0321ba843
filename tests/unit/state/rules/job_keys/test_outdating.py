"""A bulk replay skips the dead letters that a newer job of their key has outdated."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import BulkActionCreated, Replayed
from raftsched.v1 import bulk_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.job_keys import begin, dead_letter, dead_parent, drain, send
from tests.unit.state.support.machines import Node, cancel_command


def replay_all(node: Node) -> int:
    """Returns the number of replays."""
    before = node.machine.counters.executions
    asked = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS).SerializeToString()
    create = command_pb2.CreateBulkAction(action=asked, key=str(node.machine.applied_index), fingerprint=bytes(16))
    node.do(command_pb2.BulkSlice(action=node.want(BulkActionCreated, create).action, items=range(1, before + 1)))
    return node.machine.counters.executions - before


@pytest.mark.parametrize("deletes", [False, True])
def test_a_dead_letter_stays_outdated_after_retention_and_a_replay_by_id(node: Node, deletes: bool) -> None:
    by_id, newer = dead_letter(node), begin(node)
    assert not replay_all(node)
    node.ack(newer.token, newer.executions)
    node.advance(10)
    node.reclaim_all(age_ms=1)
    assert (len(node.table("jobs")), replay_all(node)) == (1, 0)
    node.want(Replayed, by_id)
    again = node.lease(newer.session)
    node.fail(again.token, again.executions, permanent=True)
    assert (again.payloads, replay_all(node)) == ([b"dead"], 0)
    assert not remains.check(node.machine, deletes=deletes)


def test_only_a_newer_job_of_the_same_key_that_has_run_counts(node: Node) -> None:
    send(node)
    drain(node)
    dead_letter(node)
    node.do(cancel_command(send(node)))
    send(node, handler="other")
    drain(node)
    assert (replay_all(node), drain(node)) == (1, [b"dead"])


def test_the_children_of_an_outdated_job_are_outdated(node: Node) -> None:
    dead_parent(node).run_children(1, fail=True)
    send(node, b"new")
    assert (drain(node), replay_all(node)) == ([b"new"], 0)
