"""bench.celery follows a small backlog from its senders to the end of its drain."""

from pathlib import Path

from bench.celery.brokers import running_broker
from bench.celery.measure import Load, measure_drain


def test_every_task_of_a_drain_runs_once(tmp_path: Path) -> None:
    """The measurement must begin in the first half of the drain. The tasks sleep so that this half lasts 5 s."""
    with running_broker("raftsched", 1, tmp_path) as broker:
        figures = measure_drain(broker, Load(workers=1, concurrency=1, task_ms=200, backlog=50), tmp_path)
    assert (figures["lost"], figures["ran_twice"]) == (0, 0)
    assert figures["cpu_us"].keys() == {"worker", "broker"}
