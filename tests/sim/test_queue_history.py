"""Nodes record wait times and durations in the histories of queues and handlers, also under faults."""

from pathlib import Path

from raftsched.model.limits import DAY_MS
from raftsched.state.queries.handler_history import Survey
from raftsched.store.queues.history_rows import Figures
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, Simulation


class Summing(Simulation):
    """A simulation that sums both histories before it closes."""

    def close(self) -> None:
        machine = self.nodes[0].live.engine.machine
        view = machine.view()
        rows = [Figures.unpack(value) for _, value in view.cursor(view.tables.queue_history)]
        self.total = Figures(*map(sum, zip(*rows, strict=True)))
        survey = Survey("", DAY_MS, machine.now_ms)
        survey.advance(view)
        self.handlers = survey.summaries()["current"]
        self.executions = machine.counters.executions
        super().close()


def test_most_waits_are_measured_and_none_twice(tmp_path: Path) -> None:
    simulation = Summing(1, tmp_path, Settings(fault_s=10, plan=FaultPlan(("crashes", "connections"), (0.5, 4.0))))
    simulation.run()
    assert simulation.faults.begun
    total = simulation.total
    assert 0 < total.succeeded <= simulation.executions
    assert total.succeeded / 2 < total.waits <= simulation.executions
    assert total.succeeded / 2 < total.durations
    attempts, failed, run_ms = (simulation.handlers[name].sum() for name in ("attempts", "failed", "run_ms"))
    assert total.durations <= attempts
    assert failed <= total.failed
    assert run_ms == total.duration_sum_ms
