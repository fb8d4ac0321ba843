"""Level 4 stores executions in another way, but gives them the history that level 3 does, whenever the level rises."""

import random
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.earlier.reports import REPORTS
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.queries.executions import attempts_of, get_execution
from raftsched.state.results import Acknowledged
from raftsched.store import id_columns, keys
from raftsched.store.records import feed_rows
from raftsched.v1 import worker_pb2
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command, replayed

STEPS = 12
SETTINGS: tuple[dict[str, Any], ...] = (
    {"max_attempts": 2},
    {"max_attempts": 5, "tenant": "other", "priority": 1},
    {"backoff_jitter": 0.5, "handler": "other"},
    {"max_elapsed_ms": 5_000},
    {"non_retryable_errors": ["OSError"]},
    {"run_timeout_ms": 3_000},
    {"start_deadline_ms": 3_000},
)
FAILURES: tuple[dict[str, Any], ...] = (
    *[{"error_class": "Down"}] * 3,
    {"error_class": "ConnectionError", "error_bases": ["OSError"]},
    {"error_class": RUN_TIMEOUT_CLASS},
    {"permanent": True},
    {"retry_after_ms": 700},
    {"retry_after_ms": 700, "snooze": True},
)
# A fencing token, and executions that were leased under it.
Lease = tuple[int, list[int]]


def report(node: Node, rng: random.Random, leases: list[Lease]) -> set[int]:
    """Sends one report about parts of two leases, which may be stale or repeated. Returns the stale executions."""
    parts = [
        (token, [*ids[rng.randint(0, len(ids)) :][: rng.choice((1, 25))], keys.MAX_ID])
        for token, ids in rng.choices(leases, k=2)
    ]
    started_ms, ended_ms = rng.choice((0, node.now_ms - 2, node.now_ms + 9)), node.now_ms - rng.choice((0, 31_000))
    blocks = [command_pb2.LeasedBlock(token=token, executions=id_columns.pack_ids(ids)) for token, ids in parts]
    ack, fail, kind = command_pb2.Ack(), worker_pb2.Fail(), rng.choice(FAILURES)
    for token, ids in parts:
        ack.MergeFrom(ack_command(token, ids, started_ms, ended_ms))
        ack.blocks[-1].results.extend([b"%d" % one * (one % 3) for one in ids] if rng.random() < 0.7 else [])
        for one in ids[:-1]:
            times_ms = {"started_ms": started_ms, "ended_ms": ended_ms}
            fail.failures.add(token=token, execution_id=one, error=f"no {one} ✗\n  in send", **times_ms, **kind)
    failing = [command for command, _ in REPORTS[levels.LEVEL_3].fail_commands(fail)] if fail.failures else []
    others = command_pb2.Started(blocks=blocks, started_ms=started_ms), command_pb2.Release(blocks=blocks[:1]), ack
    commands = rng.choice([failing, failing, *[[one] for one in others]])
    return {one for command in commands for one in node.want(Acknowledged, command).stale}


def visible(node: Node) -> list[object]:
    view = node.machine.view()
    records = [get_execution(view, keys.unpack_id(key)) for key, _ in node.table("executions")]
    tables = [sorted(node.table(name)) for name in ("due", "results", "dead_letters", "skipped", "queue_history")]
    return [*[(record, attempts_of(view, record)) for record in records if record], *tables]


def events(node: Node) -> Counter[object]:
    return Counter(
        (index, section.type, section.source, job, first and execution)
        for index, row in node.table("feed")
        for section in feed_rows.sections_of(row)
        for first, jobs in section.pieces()
        for execution, job in enumerate(id_columns.unpack_ids(jobs), first)
    )


def history(node: Node, seed: int, rises_at: int) -> list[object]:
    """Each lease takes all that is ready, since the order of leasing differs between the levels."""
    rng, session = random.Random(seed), node.open_session(ttl_ms=60 * MINUTE_MS)
    seen: list[object] = []
    leases: list[Lease] = []
    for step in range(STEPS):
        node.create(rng.choice((1, 30)), due_ms=node.now_ms, **rng.choice(SETTINGS))
        node.fire()
        node.do(command_pb2.SetLevel(level=levels.LEVEL_4 if step >= rises_at else levels.LEVEL_3))
        node.tick()
        leased = node.lease(session)
        leases = [*leases[-2:], (leased.token, sorted(leased.executions))]
        node.do(command_pb2.CancelExecution(execution=rng.randint(1, node.machine.counters.executions)))
        node.advance(rng.choice((1, 5, 5, 32_000)))
        seen += [report(node, rng, leases) for _ in range(4)]
        node.advance(rng.choice((800, 4_000)))
        node.renew(session, *[token for token, _ in leases])
        # Tokens depend on the number of entries, so both levels get one step.
        node.reclaim(age_ms=20_000)
        seen += visible(node)
    node.check()
    return [*seen, events(node)]


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    "seed", [seed if seed in (0, 3, 6) else pytest.param(seed, marks=pytest.mark.soak) for seed in range(8)]
)
def test_every_kind_of_report_has_the_outcome_that_it_has_at_level_3(tmp_path: Path, seed: int) -> None:
    staying, rising = Node(tmp_path / "staying", level=levels.LEVEL_3), Node(tmp_path / "rising", level=levels.LEVEL_3)
    with closing(staying.machine), closing(rising.machine):
        assert history(rising, seed, rises_at=seed % STEPS) == history(staying, seed, rises_at=STEPS)
        replica = replayed(rising, tmp_path / "replica", range(0, len(rising.entries), 7))
        with closing(replica.machine):
            assert (replica.machine.digest, replica.dump()) == (rising.machine.digest, rising.dump())
