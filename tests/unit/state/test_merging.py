"""The like commands of one entry are applied as one, with the outcome of applying them in turn."""

import random
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftsched.internal.v1 import command_pb2 as commands
from raftsched.state import merging
from raftsched.state.commands.create_many import request_of
from raftsched.state.results import CreatedEach, LeasedMany, Rejected, Result
from raftsched.store import id_columns, keys, rows
from tests.soak import seeds
from tests.unit.state.support.machines import ALL_SHARDS, QUEUE, Node, ack_command, create_command, wrapped


def proposed(node: Node, origin: int, operation: Any) -> commands.Command:
    command = wrapped(operation)
    command.origin, command.request, command.clock_epoch = origin, node.next_request, node.machine.rewind.epoch
    node.next_request += 1
    return command


def entry_of(node: Node, entry: Sequence[commands.Command]) -> bytes:
    return commands.Entry(now_ms=node.now_ms, commands=[one.SerializeToString() for one in entry]).SerializeToString()


def planned(node: Node, entry: Sequence[commands.Command]) -> list[list[commands.Command]]:
    decode = commands.Command.FromString
    plan = merging.plan(node.machine._context, [one.SerializeToString() for one in entry])
    return [[decode(one)] if isinstance(one, bytes) else one.commands for one in plan]


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (
            "started1 ack1 renew1 lease_many1 lease_many1 ack2 renew2 lease_many2",
            "started1 ack12 renew12 lease_many112",
        ),
        ("ack1 lease_many1 fire2 started2 ack2 renew2 lease_many2", "fire2 started2 ack12 renew2 lease_many12"),
        ("ack1 renew1 renew2 ack2", "ack1 renew12 ack2"),
        ("create_many1 create_many2 tick1 create_many1", "create_many12 tick1 create_many1"),
        ("fire1 tick2 fire3 ack1", "fire1 tick2 fire3 ack1"),
    ],
)
def test_like_commands_meet_and_each_node_keeps_its_order(node: Node, entry: str, expected: str) -> None:
    empty: Any = {}
    parts = planned(
        node, [proposed(node, int(one[-1]), commands.Command(**{one[:-1]: empty})) for one in entry.split()]
    )
    assert [
        f"{part[0].WhichOneof('op')}{''.join(str(one.origin) for one in part)}" for part in parts
    ] == expected.split()


def test_a_merged_command_stays_within_its_bound(node: Node) -> None:
    renew = commands.Renew(sessions=[commands.RenewSession(session=1)] * (merging.MAX_RENEWALS // 2))
    assert [*map(len, planned(node, [proposed(node, origin, renew) for origin in range(1, 6)]))] == [2, 2, 1]


def test_one_node_counts_the_metrics_of_a_merged_command(node: Node) -> None:
    leased = node.run(node.open_session(), 4)
    for origins, executions in (((1, 2), leased.executions[:2]), ((2, 1), leased.executions[2:])):
        pairs = zip(origins, executions, strict=True)
        node.apply(entry_of(node, [proposed(node, origin, ack_command(leased.token, [one])) for origin, one in pairs]))
        assert node.machine.job_metrics.finished.of(("h", QUEUE, "succeeded"), node.now_ms).buckets == [2]


def test_a_create_that_follows_reports_stays_behind_those_of_other_nodes(node: Node) -> None:
    operations = (1, commands.CreateMany()), (2, ack_command(1, [1])), (1, commands.CreateMany(follows_reports=True))
    entry = [proposed(node, *one) for one in operations]
    assert planned(node, entry) == [[one] for one in entry]


def drawn_round(node: Node, chance: random.Random, leases: Sequence[tuple[int, int]]) -> Iterator[Any]:
    """Yields the operations of one node. `leases` has tokens and executions, some of which are stale."""
    for token, execution in chance.sample(leases, min(len(leases), 1)):
        block = commands.LeasedBlock(token=token, executions=keys.pack_id(execution)[chance.random() < 0.1 :])
        yield commands.Started(blocks=[block], started_ms=node.now_ms - chance.choice((0, 0, 1)))
    for token, execution in chance.sample(leases, min(len(leases), 3)):
        ack = ack_command(token + (chance.random() < 0.1), [execution], chance.choice((*[5] * 30, keys.MAX_MS)))
        yield commands.Command(ack=ack, session=int(chance.random() < 0.1))
    for token, execution in chance.sample(leases, min(len(leases), 1)):
        yield commands.Fail(failures=[commands.FailedExecution(token=token, execution=execution, error="no")])
    for token, execution in chance.sample(leases, min(len(leases), 1)):
        yield commands.Release(blocks=[commands.LeasedBlock(token=token, executions=keys.pack_id(execution))])
    renewal = commands.RenewSession(session=chance.randint(1, 4))
    yield commands.Renew(sessions=[renewal], grant_timeout_ms=chance.choice((300, 5_000, 5_000, 5_000)))
    for _ in range(2):
        names = [chance.choice(("taken", "", "", ""))]
        create = create_command(due_ms=node.now_ms, key=str(chance.randrange(300)), names=names)
        create.key += names[0]
        yield commands.CreateMany(requests=[request_of(wrapped(create))])
    yield commands.Fire(shards=ALL_SHARDS, limit=100)
    # Equal bounds would let the nodes share a selection, which allocates differently. The last test covers that.
    shares = [commands.LeaseShare(session=chance.randint(1, 4), limit=3)]
    yield commands.LeaseMany(queues=[QUEUE], shares=shares, payload_bytes_limit=chance.randrange(1, 1 << 30))


def comparable(result: Result) -> object:
    if isinstance(result, CreatedEach):
        return [*map(comparable, result.results)]
    return repr(result.error) if isinstance(result, Rejected) else result


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 60))
def test_merged_commands_have_the_outcome_of_applying_them_in_turn(node: Node, tmp_path: Path, seed: int) -> None:
    chance, in_turn, replica = random.Random(seed), Node(tmp_path / "in_turn"), Node(tmp_path / "replica", node_id=2)
    for one in (node, in_turn, replica):
        one.rewind(1_000)
        one.tick()
        one.create(names=["taken"], due_ms=2 * one.now_ms)
        for _ in range(3):
            one.run(one.open_session(), 6)
    entry: list[commands.Command] = []
    merged = set()
    with closing(in_turn.machine), closing(replica.machine):
        for _ in range(20):
            node.advance(100)
            leases = [
                (keys.unpack_pair(key)[1], execution)
                for key, value in node.table("leases")
                for execution in id_columns.unpack_ids(rows.LeaseRow.unpack(value).executions)
            ]
            rounds = [
                (origin, one) for origin in chance.sample((1, 2, 3), 3) for one in drawn_round(node, chance, leases)
            ]
            earlier, entry = entry, [proposed(node, *one) for one in rounds if chance.random() < 0.7]
            chance.choice(entry).clock_epoch = 0
            entry += chance.sample(earlier + entry, 3)
            parts = planned(node, entry)
            merged |= {part[0].WhichOneof("op") for part in parts if len(part) > 1}
            order = [one for part in parts for one in part]
            assert sorted(order, key=lambda one: one.origin) == sorted(entry, key=lambda one: one.origin)
            with mock.patch.object(merging, "plan", lambda _context, unmerged: unmerged):
                expected = in_turn.apply(entry_of(node, order))
            effects = node.apply(entry_of(node, entry))
            assert [(request, comparable(result)) for request, result in effects.results] == [
                (request, comparable(result)) for request, result in expected.results
            ]
            assert effects.leases_ended == expected.leases_ended
            for table in ("jobs", "executions", "leases", "sessions"):
                assert node.table(table) == in_turn.table(table)
            assert node.machine._context.refusals._known == in_turn.machine._context.refusals._known
            replica.apply(node.entries[-1])
            assert replica.machine.digest == node.machine.digest
    assert merged >= {"ack", "renew", "create_many", "lease_many"}
    node.check()


@pytest.mark.parametrize("seed", seeds(2, 40))
def test_each_node_gets_its_own_part_of_a_shared_selection(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    with ExitStack() as stack:
        nodes = [Node(tmp_path / str(number), node_id=number) for number in (1, 2, 3)]
        for node in nodes:
            stack.enter_context(closing(node.machine))
            node.create(500, tenants=["a", "b", "c"], payloads=[b"x"] * 500)
            node.fire()
            sessions = [node.open_session() for _ in range(6)]
        held, executions, tokens = dict.fromkeys(sessions, 0), list[int](), list[int]()
        for _ in range(15):
            asked = {
                origin: commands.LeaseMany(queues=[QUEUE], payload_bytes_limit=6)
                for origin in chance.sample((1, 2, 3), 3)
            }
            for many in asked.values():
                for session in chance.sample(sessions, 2):
                    limit = chance.randrange(4)
                    many.shares.add(session=session, limit=limit, most_leased=chance.choice((0, held[session] + limit)))
            entry = entry_of(nodes[0], [proposed(nodes[0], *one) for one in asked.items()])
            for origin, many in asked.items():
                ((_, result),) = nodes[origin - 1].apply(entry).results
                assert isinstance(result, LeasedMany)
                expected = {}
                for at, share in enumerate(many.shares):
                    if (count := min(share.limit, (share.most_leased or 500) - held[share.session])) > 0:
                        expected[at] = share.session, count
                        held[share.session] += count
                assert {at: (one.session, len(one.executions)) for at, one in result.leases.items()} == expected
                executions += [one for leased in result.leases.values() for one in leased.executions]
                tokens += [leased.token for leased in result.leases.values()]
        assert (len(set(executions)), tokens) == (sum(held.values()), sorted(set(tokens)))
        assert len({node.machine.digest for node in nodes}) == 1
        nodes[0].check()
