"""The simulator notices faults in the pauses and statistics of queues."""

import pytest

from raftsched.state.scheduler.queues import Queues
from raftsched.store.queues.queue_rows import QueuePauseRow
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, Simulation, simulate
from tests.sim.world.timeline import Violation


def _only_stored(queues: Queues, name: str, row: QueuePauseRow) -> None:
    queues._writer.put(queues._writer.tables.queue_pauses, name.encode(), row.pack())


def test_a_lease_from_a_paused_queue_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Queues, "pause", _only_stored)
    # The periodic check would detect the mutant too, possibly before a lease does.
    monkeypatch.setattr(Simulation, "_check_periodically", lambda _: None)
    with pytest.raises(Violation, match="leased from a paused queue"):
        simulate(1, settings=Settings(pauses_queues=True, plan=FaultPlan(("workers",))))


def test_wrong_statistics_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Queues, "remove_ready_by_age", lambda *_: None)
    with pytest.raises(Violation, match="the statistics of queues"):
        simulate(1, settings=Settings(plan=FaultPlan(("workers",))))
