"""bench.schedules registers a few schedules on a node, and leaves no files."""

from bench.schedules.measure import registered
from bench.schedules.systems import Raftsched
from bench.schedules.timeline import Plan
from tests.waiting import DEADLINE_S


def test_the_application_registers_a_schedule_for_each_user() -> None:
    with registered(Raftsched, Plan(20, DEADLINE_S, DEADLINE_S, 0)) as (system, registration):
        assert registration.registered == 20
    assert not system.directory.exists()
