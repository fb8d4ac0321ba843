"""Work that has ended keeps its keys until its handler has stopped, and its descendants have ended."""

from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import errors
from raftsched.model.limits import DAY_MS, STOP_WAIT_MAX_MS
from raftsched.state.results import JobsCancelled, Replayed
from raftsched.store import keys
from raftsched.v1.job_pb2 import IF_RUNNING_REPLACE, IF_RUNNING_SKIP, OVERLAP_POLICY_REPLACE
from tests.unit.state.support import remains
from tests.unit.state.support.job_keys import begin, by_key, dead_parent, drain, send, send_command, take
from tests.unit.state.support.machines import Node, cancel_command
from tests.unit.state.support.parents import CHILDREN, Parent
from tests.unit.state.support.sealed import SealedNode

EXCLUSIVE = {"concurrency_key": "c", "concurrency_limit": 1}


def replay(execution: int, **fields: Any) -> command_pb2.ReplayDeadLetters:
    return command_pb2.ReplayDeadLetters(executions=keys.pack_id(execution), **fields)


# --- stopping handlers ---


@pytest.mark.usefixtures("firing_path")
@pytest.mark.parametrize("how", ["ack", "fail", "release", "heartbeat", "goodbye", "crash", "too long"])
def test_a_replaced_handler_keeps_both_keys_until_it_has_stopped(node: Node, how: str) -> None:
    old = begin(node, **EXCLUSIVE)
    send(node, b"new", if_running=IF_RUNNING_REPLACE)
    node.create(payloads=[b"other"], **EXCLUSIVE)
    # None of these shows that the handler has stopped. The heartbeat may have left before the lease arrived.
    node.start(old.token, old.executions)
    node.ack(old.token + 1, old.executions)
    node.renew(old.session)
    node.advance(STOP_WAIT_MAX_MS - 1)
    node.renew(old.session, old.token)
    node.machine.commit()
    node.reopen()
    assert not take(node).executions
    if how in ("ack", "fail", "release"):
        assert getattr(node, how)(old.token, old.executions) == [1]
    elif how == "heartbeat":
        node.renew(old.session)
    elif how == "goodbye":
        node.do(command_pb2.CloseSession(session=old.session))
    elif how == "crash":
        node.advance(DAY_MS)
        node.tick()
    else:
        node.advance(1)
        node.renew(old.session, old.token)
    assert sorted(take(node).payloads) == [b"new", b"other"]
    assert not node.table("key_holders")


def test_a_stopping_handler_that_an_earlier_release_wrote_keeps_its_key_until_its_run_timeout(tmp_path: Path) -> None:
    old = SealedNode(tmp_path, 5)
    hung = begin(old, run_timeout_ms=1_000, max_attempts=1, **EXCLUSIVE)
    send(old, b"new", if_running=IF_RUNNING_REPLACE, **EXCLUSIVE)
    with old.converted() as node:
        assert not drain(node)
        node.advance(1_500)
        node.renew(hung.session, hung.token)
        node.tick()
        assert drain(node) == [b"new"]


def test_a_clock_rewind_does_not_prolong_the_wait(node: Node) -> None:
    node.advance(DAY_MS)
    old = begin(node)
    node.do(by_key())
    node.rewind(DAY_MS)
    while node.machine.rewind.phase:
        node.tick()
    node.renew(old.session, old.token)
    node.advance(STOP_WAIT_MAX_MS)
    node.renew(old.session, old.token)
    assert not node.table("key_holders")


def test_the_keys_outlast_the_cancelled_job_and_a_sweep(node: Node) -> None:
    old = begin(node, **EXCLUSIVE)
    node.do(by_key())
    node.do(command_pb2.DeleteJob(job=1))
    node.do(command_pb2.Sweep(limit=10_000))
    node.create(**EXCLUSIVE)
    assert not begin(node, if_running=IF_RUNNING_SKIP).executions
    node.fail(old.token, old.executions)
    assert len(take(node).executions) == 2
    assert not remains.check(node.machine, deletes=True)


@pytest.mark.parametrize("has_key", [False, True])
def test_the_overlap_policy_replace_waits_with_or_without_a_concurrency_key(node: Node, has_key: bool) -> None:
    node.create(every_ms=1_000, overlap=OVERLAP_POLICY_REPLACE, **(EXCLUSIVE if has_key else {}))
    old = take(node)
    node.advance(1_000)
    assert not take(node).executions
    node.release(old.token, old.executions)
    assert take(node).executions


def test_a_cancelled_parent_and_its_child_keep_their_concurrency_keys(node: Node) -> None:
    shared = {"concurrency_key": "c", "concurrency_limit": 2}
    parent = Parent(node, **shared)
    parent.spawn(1, **shared)
    child = take(node, queue=CHILDREN)
    node.do(cancel_command(parent.job))
    node.create(2, **shared)
    for token, executions in ((child.token, child.executions), (parent.token, [parent.id])):
        assert not take(node).executions
        node.fail(token, executions)
        assert len(take(node).executions) == 1


def test_a_replace_skips_the_retries_of_the_job_ahead(node: Node) -> None:
    old = begin(node)
    node.fail(old.token, old.executions)
    send(node, b"new", if_running=IF_RUNNING_REPLACE)
    assert drain(node) == [b"new"]


# --- families ---


@pytest.mark.usefixtures("firing_path")
def test_a_key_covers_the_descendants_of_dead_parents(node: Node) -> None:
    worker = dead_parent(node)
    assert not begin(node, payload=b"new", if_running=IF_RUNNING_SKIP).executions
    worker.lease(CHILDREN)
    worker.spawn(2)
    node.fail(worker.token, [worker.id], permanent=True)
    for _ in range(2):
        assert not drain(node)
        worker.run_children(1)
    assert drain(node) == [b"new"]
    assert not node.table("key_holders")


@pytest.mark.parametrize("how", ["by key", "replace", "discard", "job"])
def test_a_cancel_reaches_the_children_of_a_dead_parent(node: Node, how: str) -> None:
    parent = dead_parent(node, children=2)
    child = take(node, 1, CHILDREN)
    node.refused(errors.PermissionDenied, by_key(queues=["other"]))
    node.refused(errors.PermissionDenied, send_command("k", if_running=IF_RUNNING_REPLACE, queues=["other"]))
    if how == "by key":
        assert node.do(by_key()) == JobsCancelled([parent.job])
    elif how == "discard":
        node.do(command_pb2.DiscardDeadLetters(executions=keys.pack_id(parent.id)))
    elif how == "job":
        node.do(cancel_command(parent.job))
    send(node, b"new", if_running=IF_RUNNING_REPLACE * (how == "replace"))
    assert not drain(node)
    assert node.ack(child.token, child.executions)
    assert drain(node) == [b"new"]
    assert not remains.check(node.machine, deletes=False)


@pytest.mark.parametrize("afresh", [False, True])
def test_a_replay_waits_for_its_own_children_only_if_it_starts_afresh(node: Node, afresh: bool) -> None:
    parent = dead_parent(node)
    child = take(node, queue=CHILDREN)
    node.want(Replayed, replay(parent.id, afresh=afresh))
    assert bool(take(node).executions) != afresh
    node.ack(child.token, child.executions)
    assert bool(take(node).executions) == afresh


def test_a_fresh_replay_waits_for_a_stopping_child_whose_family_is_removed(node: Node) -> None:
    parent = dead_parent(node)
    child = take(node, queue=CHILDREN)
    node.want(Replayed, replay(parent.id, afresh=True))
    for _ in range(3):
        node.advance(5)
        node.reclaim_all(age_ms=1)
        assert not drain(node)
    node.ack(child.token, child.executions)
    assert drain(node) == [b"old"]


def test_a_tree_that_takes_its_key_after_the_upgrade_defers_a_ready_job(tmp_path: Path) -> None:
    old = SealedNode(tmp_path, 4)
    worker = dead_parent(old)
    send(old, b"new")
    worker.lease(CHILDREN)
    worker.spawn(1)
    with old.converted() as node:
        worker.node = node
        node.fail(worker.token, [worker.id], permanent=True)
        assert not drain(node)
        worker.run_children(1)
        assert drain(node) == [b"new"]


def test_a_replayed_child_takes_the_key_again(node: Node) -> None:
    parent = dead_parent(node)
    parent.run_children(1, fail=True)
    send(node, b"new")
    node.fire()
    node.want(Replayed, replay(parent.id + 1))
    assert not drain(node)
    parent.run_children(1)
    assert drain(node) == [b"new"]
