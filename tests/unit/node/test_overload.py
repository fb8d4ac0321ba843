"""An overload reaches the node's metrics and its peers, together with the slots of its workers."""

from pathlib import Path

from raftsched.api.metrics import node_families
from raftsched.internal.v1.report_pb2 import NodeReport, WorkerSlots
from raftsched.model.meters import DISK_BOUNDS_S, Series
from raftsched.node.reports import OVERLOAD_COOLDOWN_S, PeerNotes
from raftsched.node.vitals import vitals_of
from raftsched.v1.cluster_pb2 import NODE_HEALTH_SERVING
from tests.unit.node.engines import open_engine, run_until


def test_an_overloaded_node_keeps_serving_and_reports_its_load_and_slots(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    run_until(engine, lambda: engine.health == NODE_HEALTH_SERVING)
    planner, load = engine.rounds.planner, engine.rounds.load
    for stream, total, prefetch in (1, 56, 40), (2, 4, 0):
        planner.open(stream, 10 + stream, ["default"], lambda _leased: None)
        planner.credit(stream, total, prefetch)
    planner.credit(1, 30, withdraw=True)
    assert not engine.view().overload_slots

    # The rounds reach into the future, so that the overload outlasts a slow test.
    now_s = engine.clock.monotonic()
    for number in range(1_000):
        load.round_ended(0.5, 0, now_s + number / 2)
    run_until(engine, lambda: bool(engine.view().overload_slots))
    engine.rounds.pacing.interval_ms = 300
    metrics = node_families.load(vitals_of(engine, Series(DISK_BOUNDS_S)))
    assert {one.name: one.samples[0].value for one in metrics} == {
        "raftsched_overloaded": 1,
        "raftsched_worker_delay_seconds": 0.5,
        "raftsched_exchange_interval_seconds": 0.3,
    }
    assert engine.health == NODE_HEALTH_SERVING
    engine._reports.sync_members([1, 2])
    report = NodeReport.FromString(engine._report_for(2))
    assert report.worker_slots == WorkerSlots(most_free={11: 16, 12: 4}, prefetching=[11])
    engine.close(commit=True)


def test_a_peers_overload_caps_the_demand_until_the_cooldown_ends() -> None:
    notes, slots = PeerNotes(1, "", 0.0), WorkerSlots(most_free={7: 16})
    notes.reported(2, NodeReport(is_overloaded=True), 0.0)
    notes.reported(2, NodeReport(worker_slots=slots), 1.0)
    assert notes.overload_slots(WorkerSlots, OVERLOAD_COOLDOWN_S - 1) == (WorkerSlots(), slots)
    assert notes.overload_slots(WorkerSlots, OVERLOAD_COOLDOWN_S) == ()
