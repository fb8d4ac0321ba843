"""Interned rows have 4-byte ids. When these run out, new rows are rejected and everything else keeps working."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.memory.catalog import MOST_INTERNED
from tests.unit.state.support.backfills import create as backfill_command
from tests.unit.state.support.backfills import earlier
from tests.unit.state.support.machines import Node, create_command, minutely


def test_a_new_profile_is_refused_when_ids_run_out_but_existing_ones_work(node: Node) -> None:
    """An unhandled overflow would permanently stop all nodes at the same entry.

    At ten thousand jobs a second, each with its own concurrency key, the ids run out in five days.
    """
    (job,) = node.create(concurrency_key="order-1", concurrency_limit=1)
    node.machine.counters.profiles = MOST_INTERNED
    new = create_command(concurrency_key="order-2", concurrency_limit=1)
    assert node.refused(InvalidField, new).field == "profiles[0]"
    each = command_pb2.CreateEach(create=new, keys=bytes(32), fingerprints=bytes(16))
    node.refused(InvalidField, each)
    assert node.create(concurrency_key="order-1", concurrency_limit=1) == [job + 1]
    node.check()


def test_a_new_schedule_is_refused_when_ids_run_out_but_existing_ones_work(node: Node) -> None:
    node.create(ticks_ms=minutely(3))
    node.machine.counters.schedules = MOST_INTERNED
    assert (
        node.refused(InvalidField, create_command(ticks_ms=minutely(3), expression="0 * * * *")).field == "schedules[0]"
    )
    node.create(ticks_ms=minutely(3))
    node.check()


def test_a_backfill_that_needs_a_new_profile_is_refused_when_ids_run_out(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(3))
    node.machine.counters.profiles = MOST_INTERNED
    node.refused(InvalidField, backfill_command(node, job, earlier(3), priority=7))
    node.do(backfill_command(node, job, earlier(3)))
