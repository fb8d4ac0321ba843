"""LeaseMany allocates one selection to many sessions, and each share becomes a lease of its own."""

from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import LeaseMany, LeaseShare
from raftsched.model.errors import InvalidField
from raftsched.state import machine
from raftsched.state.commands import lease
from raftsched.state.commands.run_timeouts import REPORT_GRACE_MS
from raftsched.state.results import Acknowledged, Leased, LeasedMany, SessionOpened
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys
from raftsched.store.id_columns import pack_ids
from raftsched.v1 import job_pb2, limit_pb2, worker_pb2
from tests.unit.state.support import limits
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import (
    CANCELLED,
    FAILED,
    QUEUE,
    RUNNING,
    START_MS,
    Node,
    create_command,
    minutely,
    replayed,
)
from tests.unit.state.support.workers import crash_with_all, open_with, settings_of


@pytest.fixture(autouse=True)
def replicas_agree(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:  # noqa: ARG001
    """After each test, and with its patches, a replica has the same rows. Both are consistent after a restart."""
    yield
    other = replayed(node, tmp_path / "other")
    for one in (node, other):
        one.check()
        one.machine.commit()
        one.reopen()
    assert (other.machine.digest, other.dump()) == (node.machine.digest, node.dump())
    other.machine.close()


def ready(node: Node, count: int, **settings: Any) -> list[int]:
    jobs = node.create(count, due_ms=node.now_ms, **settings)
    node.fire()
    return jobs


def new_shares(node: Node, *most: int, **fields: int) -> list[LeaseShare]:
    """Returns a share of a new session for each limit."""
    return [LeaseShare(session=node.open_session(), limit=limit, **fields) for limit in most]


def sizes(leases: Mapping[int, Leased]) -> dict[int, int]:
    return {at: len(one.executions) for at, one in leases.items()}


def keep_progress(node: Node, leased: Leased, values: Mapping[int, bytes]) -> None:
    """Stores progress by execution, and releases the lease."""
    command = command_pb2.KeepNotes()
    for execution, value in values.items():
        command.notes.add(token=leased.token, execution_id=execution, progress={"value": value, "sequence": 1})
    node.want(Acknowledged, command)
    node.release(leased.token, leased.executions)


# --- tokens ---


def test_each_share_is_fenced_by_its_own_token(node: Node) -> None:
    ready(node, 4)
    shares = new_shares(node, 2, 2)
    first, second = node.lease_many(shares).values()
    assert [(one.session, one.executions) for one in (first, second)] == [
        (shares[0].session, (1, 3)),
        (shares[1].session, (2, 4)),
    ]
    assert node.ack(first.token, second.executions) == [2, 4]
    node.do(command_pb2.CloseSession(session=first.session))
    assert node.ack(first.token, first.executions) == [1, 3]
    assert node.ack(second.token, second.executions) == []


def test_tokens_ascend_across_the_commands_of_an_entry_and_across_entries(node: Node) -> None:
    ready(node, 20)
    shares = new_shares(node, 1, 0, 1, 1)
    many = LeaseMany(queues=[QUEUE], shares=shares)
    single = command_pb2.Lease(session=shares[0].session, queues=[QUEUE], limit=1)
    tokens = []
    for result in node.batch(many, single, LeaseMany(), many, many) + node.batch(many):
        tokens += [one.token for one in (result.leases.values() if isinstance(result, LeasedMany) else [result])]
    assert len(tokens) == 13
    assert tokens == sorted(set(tokens))


def test_every_command_keeps_one_token_when_an_entry_runs_out(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "TOKEN_POSITION_BITS", 3)
    monkeypatch.setattr(machine, "MAX_COMMANDS", 8)
    ready(node, 20)
    many = LeaseMany(queues=[QUEUE], shares=new_shares(node, 1, 1, 1, 1))
    first = (node.machine.applied_index + 1) * 8
    results = node.batch(many, many, many, many) + node.batch(many)
    tokens = [[one.token - first for one in result.leases.values()] for result in results]
    assert tokens == [[0, 1, 2, 3], [4, 5], [6], [7], [8, 9, 10, 11]]


def test_two_streams_of_one_session_get_two_leases(node: Node) -> None:
    ready(node, 4)
    first, second = node.lease_many(new_shares(node, 2) * 2).values()
    assert first.token < second.token
    assert len(node.table("leases")) == 2


# --- who gets what ---


@pytest.mark.parametrize(("count", "expected"), [(0, {}), (1, {0: 1}), (5, {0: 1, 1: 4}), (20, {0: 6, 1: 4})])
def test_free_slots_are_filled_before_prefetch(node: Node, count: int, expected: dict[int, int]) -> None:
    node.create(20)
    if count:
        node.fire(count)
    assert sizes(node.lease_many(new_shares(node, 6, prefetch=5) + new_shares(node, 4))) == expected


def test_the_highest_priorities_get_the_free_slots(node: Node) -> None:
    for priority in (0, 5, 9):
        ready(node, 3, priority=priority)
    leases = node.lease_many(new_shares(node, 2, 3, 4, prefetch=2))
    assert [settings_of(node, one, "priority") for one in leases.values()] == [[5, 0], [9, 5, 0], [9, 9, 5, 0]]


def test_closed_and_unknown_sessions_get_nothing(node: Node) -> None:
    ready(node, 9)
    shares = [LeaseShare(session=999, limit=3), *new_shares(node, 3, 3)]
    node.do(command_pb2.CloseSession(session=shares[1].session))
    assert not node.lease_many(shares[:2])
    assert sizes(node.lease_many(shares)) == {2: 3}


def test_paused_and_unknown_queues_are_skipped(node: Node) -> None:
    ready(node, 2, queue="paused")
    jobs = ready(node, 2)
    node.do(command_pb2.PauseQueue(queue="paused"))
    leases = node.lease_many(new_shares(node, 5, 5), "unknown", "paused", QUEUE)
    assert sorted(job for one in leases.values() for job in one.jobs) == jobs


def test_each_session_gets_only_its_handlers_and_its_namespace(node: Node) -> None:
    opening = command_pb2.OpenSession(worker="w", queues=[QUEUE], ttl_ms=10_000, namespace="shop")
    sessions = [node.want(SessionOpened, opening).session, *(open_with(node, handler) for handler in "abac")]
    for handler, namespace in (("a", "default"), ("b", "default"), ("a", "shop"), ("d", "default")):
        ready(node, 2, handler=handler, namespace=namespace)
    leases = node.lease_many([LeaseShare(session=session, limit=9) for session in sessions])
    assert {at: one.executions for at, one in leases.items()} == {0: (5, 6), 1: (1,), 2: (3, 4), 3: (2,)}
    assert len({one.token for one in leases.values()}) == 4


def test_all_groups_together_get_at_most_the_maximum(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease, "MAX_EXECUTIONS", 6)
    for handler in "abc":
        ready(node, 4, handler=handler)
    shares = [LeaseShare(session=open_with(node, handler), limit=9) for handler in "abc"]
    assert sizes(node.lease_many(shares)) == {0: 4, 1: 2}


def test_executions_past_their_start_deadline_end_and_the_others_keep_their_shares(node: Node) -> None:
    for deadline_ms in (1_000, 0, 0, 1_000, 1_000, 0):
        ready(node, 1, start_deadline_ms=deadline_ms)
    node.advance(2_000)
    leases = node.lease_many(new_shares(node, 2, 2, 2))
    assert {at: one.executions for at, one in leases.items()} == {1: (2,), 2: (3, 6)}
    assert [node.state_of(execution) for execution in (1, 4, 5)] == [CANCELLED] * 3


def test_the_backlog_of_a_cancelled_job_is_allocated_to_nobody(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    (job,) = node.create(ticks_ms=minutely(3, first=600), overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    node.batch(*[command_pb2.TriggerJob(job=job, key=str(number)) for number in range(8)])
    ready(node, 2)
    node.do(command_pb2.CancelJob(job=job))
    assert node.machine.ready_by_queue[QUEUE] > 2
    assert sorted(one.executions for one in node.lease_many(new_shares(node, 9, 9)).values()) == [(9,), (10,)]
    assert {row.status for row in node.executions_of(job)} == {CANCELLED}


def test_a_selection_that_has_expired_as_a_whole_is_followed_by_another(node: Node) -> None:
    ready(node, 4, start_deadline_ms=1_000)
    ready(node, 2)
    node.advance(2_000)
    assert [one.executions for one in node.lease_many(new_shares(node, 1, 1)).values()] == [(5,), (6,)]


# --- sizes ---


def test_each_share_has_its_own_limit_in_bytes(node: Node) -> None:
    ready(node, 20, payloads=[bytes(100)] * 20)
    shares = [share for most in (1, 300, 399, 0) for share in new_shares(node, 5, bytes_limit=most)]
    assert sizes(node.lease_many(shares)) == {0: 1, 1: 3, 2: 3, 3: 5}


def test_the_payload_limit_applies_to_all_shares_together(node: Node) -> None:
    ready(node, 9, payloads=[bytes(100)] * 9)
    assert sizes(node.lease_many(new_shares(node, 5, 5), payload_bytes_limit=350)) == {0: 2, 1: 1}


def test_progress_counts_towards_the_bytes_of_a_share(node: Node) -> None:
    leased = node.run(node.open_session(), 10, payloads=[bytes(10)] * 10)
    keep_progress(node, leased, dict.fromkeys(leased.executions, b"1" * 100))
    assert sizes(node.lease_many(new_shares(node, 5, 5, bytes_limit=320))) == {0: 2, 1: 2}


def test_tenants_get_equal_parts_of_a_selection_that_is_cut_short(node: Node) -> None:
    for tenant in "ab":
        ready(node, 10, tenant=tenant, payloads=[bytes(100)] * 10)
    leases = node.lease_many(new_shares(node, 10, 10, bytes_limit=200))
    assert Counter(tenant for one in leases.values() for tenant in one.tenants) == {"a": 2, "b": 2}


# --- limits and keys ---


@pytest.mark.parametrize("limit", [{"concurrency": 5}, {"rate_per_s": 1, "burst": 5}])
def test_a_limit_applies_across_shares_and_groups(node: Node, limit: dict[str, int]) -> None:
    limits.put(node, limit_pb2.LIMIT_SCOPE_QUEUE, QUEUE, **limit)
    ready(node, 4, handler="a")
    ready(node, 9, handler="b")
    shares = [LeaseShare(session=open_with(node, handler), limit=9) for handler in "aab"]
    leases = node.lease_many(shares)
    assert sizes(leases) == {0: 2, 1: 2, 2: 1}
    assert not node.lease_many(shares)
    node.ack(leases[1].token, leases[1].executions)
    node.advance(2_000)
    assert sizes(node.lease_many(shares)) == {2: 2}


def test_a_concurrency_key_applies_across_shares(node: Node) -> None:
    ready(node, 5, concurrency_key="x", concurrency_limit=1)
    ready(node, 5, concurrency_key="y", concurrency_limit=2)
    leases = node.lease_many(new_shares(node, 5, 5, 5, 5))
    assert sorted(settings_of(node, one, "concurrency_key") for one in leases.values()) == [["x"], ["y"], ["y"]]


def test_a_job_waits_for_the_share_that_has_leased_its_job_key(node: Node) -> None:
    shares = new_shares(node, 5, 5)
    node.do(send_command("xy"))
    node.fire()
    second = node.lease_many(shares)[1]
    node.do(send_command("xy"))
    node.fire()
    assert not node.lease_many(shares)
    node.ack(second.token, second.executions)
    node.fire()
    assert [one.jobs for one in node.lease_many(shares).values()] == [(second.jobs[0] + 2,)]


# --- suspects ---


def test_suspects_are_spread_in_groups_and_the_other_shares_get_ordinary_work(node: Node) -> None:
    ready(node, 8)
    crash_with_all(node, 2)
    ready(node, 6)
    first, second, third = new_shares(node, 9, 9, 9)
    leases = node.lease_many([first, first, second, third])
    assert {at: one.executions for at, one in leases.items()} == {
        0: (1, 2, 3, 4),
        1: (9, 11, 13),
        2: (5, 6, 7, 8),
        3: (10, 12, 14),
    }


def test_a_session_whose_suspect_must_run_alone_gets_nothing_else(node: Node) -> None:
    ready(node, 1)
    crash_with_all(node, 4)
    ready(node, 6)
    alone, other = new_shares(node, 2, 2)
    leases = node.lease_many([alone, alone, other])
    assert {at: one.executions for at, one in leases.items()} == {0: (1,), 2: (2, 3)}
    assert sizes(node.lease_many([alone, other])) == {1: 2}


# --- what a lease carries ---


def test_each_lease_has_the_columns_and_traces_of_its_own_executions(node: Node) -> None:
    for job in range(1, 7):
        create = create_command(due_ms=START_MS - job, payloads=[b"%d" % job], handler=f"h{job}", tenant=f"t{job}")
        node.do(command_pb2.Command(create_jobs=create, trace=f"trace{job}" if job < 4 else ""))
    node.fire()
    leases = node.lease_many(new_shares(node, 3, 1, 2))
    assert sizes(leases) == {0: 3, 1: 1, 2: 2}
    for one in leases.values():
        jobs = [node.execution(execution).job for execution in one.executions]
        handlers = [worker_pb2.JobKind.FromString(kind).handler for kind in one.settings]
        assert [*zip(one.jobs, one.scheduled_for_ms, one.payloads, handlers, one.tenants, strict=True)] == [
            (job, START_MS - job, b"%d" % job, f"h{job}", f"t{job}") for job in jobs
        ]
        assert {trace.traceparent: trace.execution_ids for trace in one.traces} == {
            f"trace{job}": [execution] for job, execution in zip(jobs, one.executions, strict=True) if job < 4
        }


def test_each_lease_has_its_own_attempts_and_progress(node: Node) -> None:
    leased = node.run(node.open_session(), 4)
    node.fail(leased.token, [4])
    keep_progress(node, leased, {1: b"1", 3: b"3"})
    node.advance(5_000)
    node.fire()
    leases = node.lease_many(new_shares(node, 2, 2)).values()
    assert [one.attempts for one in leases] == [[1, 1], [1, 2]]
    assert [{execution: row.value for execution, row in one.progress.items()} for one in leases] == [
        {1: b"1", 3: b"3"},
        {},
    ]


def test_each_lease_has_its_own_upstreams(node: Node) -> None:
    node.do(graph_command([[], [], [0], [1], [0, 1]], node=node))
    node.fire()
    roots = node.lease(node.open_session())
    node.ack(roots.token, roots.executions)
    ready(node, 1)
    found = {
        one.jobs: [
            (node.execution(execution).job, [up.job for up in upstreams]) for execution, upstreams in one.upstreams
        ]
        for one in node.lease_many(new_shares(node, 1, 1, 1, 1)).values()
    }
    assert found == {(3,): [(3, [1])], (4,): [(4, [2])], (5,): [(5, [1, 2])], (6,): []}


# --- times ---


def test_each_block_has_deadlines_for_its_own_run_timeouts(node: Node) -> None:
    for timeout_ms in (1_000, 0, 3_000, 2_000, 0, 0):
        ready(node, 1, run_timeout_ms=timeout_ms)
    first, _, third = node.lease_many(new_shares(node, 2, 2, 2)).values()
    deadlines = [keys.unpack_deadline(key) for key, _ in node.table("deadlines")]
    timeouts = {time_ms - START_MS: token for kind, time_ms, _, token in deadlines if kind == keys.RUN_TIMEOUT}
    assert timeouts == {1_000: first.token, 2_000: first.token, 3_000: third.token}
    assert sum(kind == keys.RUN_TIMEOUT for kind, *_ in deadlines) == 3
    node.advance(2_000 + REPORT_GRACE_MS)
    node.confirm_running()
    node.tick()
    assert [*map(node.state_of, range(1, 7))] == [FAILED, RUNNING, RUNNING, FAILED, RUNNING, RUNNING]


def test_started_takes_the_time_of_each_block(node: Node) -> None:
    first, second = (node.run(node.open_session(), 2).token for _ in range(2))
    node.advance(100)
    command = command_pb2.Started(started_ms=START_MS + 50)
    command.blocks.add(token=second, executions=pack_ids([99, 4]), started_ms=START_MS + 30)
    command.blocks.add(token=first, executions=pack_ids([2, 1]), started_ms=START_MS + 10)
    command.blocks.add(token=second, executions=pack_ids([3]))
    assert list(node.want(Acknowledged, command).stale) == [99]
    found = [(row.status, row.started_ms - START_MS) for row in map(node.execution, range(1, 5))]
    assert found == [(RUNNING, time_ms) for time_ms in (10, 10, 50, 30)]


def test_a_bad_time_in_one_block_refuses_the_whole_started(node: Node) -> None:
    token = node.run(node.open_session(), 2).token
    command = command_pb2.Started()
    command.blocks.add(token=token, executions=pack_ids([1]), started_ms=START_MS)
    command.blocks.add(token=token, executions=pack_ids([2]), started_ms=-1)
    assert node.refused(InvalidField, command).field == "blocks.started_ms"


# --- replicas ---


def test_a_restarted_node_continues_like_a_replica_that_kept_running(node: Node) -> None:
    limits.put(node, limit_pb2.LIMIT_SCOPE_QUEUE, QUEUE, concurrency=7)
    ready(node, 20, tenants="abc", run_timeout_ms=5_000)
    shares = new_shares(node, 2, 3)
    first = node.lease_many(shares)[0]
    node.machine.commit()
    node.reopen()
    assert node.ack(first.token, first.executions[:1]) == []
    assert sizes(node.lease_many(shares)) == {0: 2, 1: 1}
