"""Under a backlog, the reports of a node's workers are merged, and each gets the result that it would get alone."""

import asyncio
import random
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from raftsched.dispatch.lease_loop import BACKLOG_FROM
from raftsched.dispatch.report_batcher import Report, ReportBatcher
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.state.results import Acknowledged, Leased, Rejected, Result
from raftsched.v1.worker_pb2 import WorkerMessage
from tests.unit.dispatch.stream_support import Setup
from tests.unit.dispatch.support import Submitted
from tests.unit.state.support.machines import Node, ack_command


def outcome(result: Result) -> object:
    return type(result.error) if isinstance(result, Rejected) else sorted(result.stale)


def any_report(rng: random.Random, leased: Leased) -> Command:
    """Returns a report that may be stale, or name executions that an earlier report named."""
    token, executions = leased.token + (rng.random() < 0.2), rng.sample(list(leased.executions), 2)
    if rng.random() < 0.3:
        return Command(fail={"failures": [{"token": token, "execution": one, "error": "no"} for one in executions]})
    return Command(ack=ack_command(token, executions))


def applied(node: Node, command: Command) -> Result:
    return node.do(getattr(command, command.WhichOneof("op")))


@pytest.mark.parametrize("seed", range(4))
async def test_merged_reports_have_the_results_of_single_ones(tmp_path: Path, seed: int) -> None:
    rng, singly, merging = random.Random(seed), Node(tmp_path / "singly"), Node(tmp_path / "merging")
    with closing(singly.machine), closing(merging.machine):
        leased, _ = (node.run(node.open_session(), 100) for node in (singly, merging))
        reports = [any_report(rng, leased) for _ in range(50)]
        batcher, proposed, results, commands = ReportBatcher(), [], {}, 0
        for number, report in enumerate(reports):
            batcher.add(Report(1, report, 2, partial(results.__setitem__, number), lambda *one: proposed.append(one)))
            while proposed and (report is reports[-1] or rng.random() < 0.2):
                command, _, on_result = proposed.pop(0)
                on_result(applied(merging, command))
                commands += 1
        assert commands < len(reports)
        assert [outcome(results[at]) for at in range(50)] == [outcome(applied(singly, one)) for one in reports]
        assert [*map(merging.state_of, leased.executions)] == [*map(singly.state_of, leased.executions)]


async def test_an_invalid_report_does_not_fail_those_that_it_was_merged_with(tmp_path: Path) -> None:
    node, batcher, proposed, results = Node(tmp_path), ReportBatcher(), [], []
    with closing(node.machine):
        leased = node.run(node.open_session(), 3)
        for execution, started_ms in zip(leased.executions, (5, 2**62, 5), strict=True):
            command = Command(ack=ack_command(leased.token, [execution], started_ms))
            batcher.add(Report(1, command, 1, results.append, lambda *one: proposed.append(one)))
        for command, _, on_result in proposed:
            on_result(applied(node, command))
    assert [*map(type, results)] == [Acknowledged, Rejected, Acknowledged]


@pytest.mark.parametrize(
    ("confined_to", "each", "blocks"),
    [((0, 0, 0, 0), 1, [1, 3]), ((1, 1, 2, 1), 1, [1, 2, 1]), ((0, 0, 0, 0), 900, [1, 2, 1])],
)
async def test_a_command_is_bounded_and_confined_to_one_session(
    confined_to: tuple[int, ...], each: int, blocks: list[int]
) -> None:
    batcher, submitted = ReportBatcher(), Submitted()
    for number, session in enumerate(confined_to):
        command = Command(ack=ack_command(9, range(number * each, (number + 1) * each)), session=session)
        batcher.add(Report(1, command, each, lambda _result: None, submitted))
    batcher.flush_for(1)
    assert [len(command.ack.blocks) for command in submitted.commands] == blocks


async def test_a_report_does_not_wait_for_a_lost_one_indefinitely() -> None:
    batcher, proposed = ReportBatcher(), asyncio.Queue()
    for execution in (1, 2):
        command = Command(ack=ack_command(9, [execution]))
        batcher.add(Report(1, command, 1, lambda _result: None, lambda *one: proposed.put_nowait(one[0])))
        assert await proposed.get() == command


@pytest.mark.parametrize(("leasable", "acks"), [(BACKLOG_FROM, 2), (BACKLOG_FROM - 1, 3)])
async def test_a_stream_merges_only_under_a_backlog_and_its_goodbye_comes_last(leasable: int, acks: int) -> None:
    setup = Setup()
    setup.core.level, setup.core.views.ready_by_queue["default"] = levels.LEVEL_4, leasable
    await setup.connect()
    await setup.stream.handle(WorkerMessage(credit={"total": 3}))
    setup.core.lease_loop.step()
    setup.core.loop_submitted.resolve(Leased(7, 9, [1, 2, 3], [1, 2, 3], [0] * 3, [1] * 3, []))
    for number in (1, 2, 3):
        lease = {"token": 9, "execution_ids": [number], "started_ms": [5], "ended_ms": [6]}
        await setup.stream.handle(WorkerMessage(ack={"sequence": number, "leases": [lease]}))
    await setup.stream.handle(WorkerMessage(goodbye={}))
    assert [one.WhichOneof("op") for one in setup.core.submitted.commands] == ["ack"] * acks + ["close_session"]
