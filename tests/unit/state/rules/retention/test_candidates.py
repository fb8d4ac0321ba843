"""Deciding about plain executions as arrays makes exactly the writes that examining each row makes."""

import random
from pathlib import Path

import numpy as np
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.size_budget import STAGES
from raftsched.state.rules.retention import recoveries
from raftsched.state.rules.retention.candidates import Candidates
from raftsched.store import keys
from raftsched.store.executions.table import count_removed
from raftsched.store.jobs import job_table
from raftsched.v1 import job_pb2
from tests.soak import seeds
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import MINUTE_MS, Node, ack_command, replayed

RESULTS = (b"", b"", b"\0", b"\1", b"\1small", b"\1" + bytes(100), b"\1" + bytes(5_000))


class History:
    """Runs jobs of many kinds with random outcomes, and removes their executions in all ways."""

    def __init__(self, node: Node, seed: int) -> None:
        self._node, self._random = node, random.Random(seed)
        self._session = node.open_session(ttl_ms=80_000_000)
        # The token and the id of each execution that is still running.
        self._running: list[tuple[int, int]] = []

    def live(self, minutes: int) -> None:
        for _ in range(4):
            self._create()
        changes = (self._create, self._create, self._create_workflow, self._cancel, self._replay, self._rewind)
        for _ in range(minutes):
            self._random.choice(changes)()
            self._run()
            self._node.advance(MINUTE_MS)
            for remove in self._random.choices((self._reclaim, self._evict), k=self._pick(0, 1, 4)):
                remove()

    def _pick(self, *choices: int) -> int:
        return self._random.choice(choices)

    def _create(self) -> None:
        self._node.create(
            count := self._pick(1, 4),
            names=[f"job-{self._node.machine.counters.jobs + at}" for at in range(count)],
            due_ms=self._node.now_ms,
            every_ms=self._pick(0, MINUTE_MS),
            handler=self._random.choice("hi"),
            overlap=job_pb2.OVERLAP_POLICY_ALLOW,
            retention_age_ms=self._pick(0, 0, 0, 3 * MINUTE_MS),
            retention_executions=self._pick(0, 0, 0, 2),
        )

    def _create_workflow(self) -> None:
        self._node.do(graph_command([[], [0], [0], [0]], every_ms=self._pick(0, 0, MINUTE_MS), node=self._node))

    def _cancel(self) -> None:
        if jobs := [keys.unpack_id(key) for key, _ in job_table.scan(self._node.machine.view())]:
            self._node.do(command_pb2.CancelJob(job=self._random.choice(jobs)))

    def _replay(self) -> None:
        for key, _ in self._node.table("dead_letters")[:3]:
            self._node.do(command_pb2.ReplayDeadLetters(executions=key[-keys.ID_BYTES :]))

    def _rewind(self) -> None:
        if not self._pick(*range(6)):
            self._node.rewind(2 * MINUTE_MS)

    def _run(self) -> None:
        node = self._node
        node.tick()
        node.fire()
        leased = node.lease(self._session)
        attempts, self._running = self._running + [(leased.token, one) for one in leased.executions], []
        for token, execution in attempts:
            if (draw := self._random.random()) < 0.05:
                self._running.append((token, execution))
            elif draw < 0.1:
                node.fail(token, [execution], permanent=draw < 0.08)
            else:
                ack = ack_command(token, [execution], node.now_ms, node.now_ms + self._pick(0, 0, 90_000))
                ack.blocks[0].results.append(self._random.choice(RESULTS))
                node.do(ack)

    def _reclaim(self) -> None:
        age_ms = self._pick(0, 1, 2, 5) * MINUTE_MS
        self._node.reclaim(self._pick(1, 2, 10, 1_000), age_ms=age_ms, executions=self._pick(0, 0, 0, 3))

    def _evict(self) -> None:
        quotas = {"executions": self._pick(3, 1_000), "value_bytes": self._pick(700, 1 << 20)}
        evict = {"limit": self._pick(1, 20, 1_000), "min_age_ms": self._pick(1, 3) * MINUTE_MS, **quotas}
        self._node.do(command_pb2.Evict(**evict, **self._random.choice(STAGES)._asdict()))


@pytest.mark.parametrize("seed", seeds(3, 40))
def test_both_paths_make_the_same_writes(
    node: Node, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recoveries, "_MAX_ROWS", 8)
    History(node, seed).live(minutes=30)
    assert count_removed(node.machine.view()) > 20
    monkeypatch.setattr(Candidates, "_find_plain", lambda self: np.zeros(len(self.batch), np.bool_))
    by_rows = replayed(node, tmp_path / "by-rows")
    assert by_rows.dump() == node.dump()
    assert by_rows.machine.digest == node.machine.digest
    by_rows.machine.close()
