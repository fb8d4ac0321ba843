"""Commands for tests of backfills."""

from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.store import id_columns
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node

SECOND_MS = 1_000


def earlier(count: int, until: int = 0) -> list[int]:
    """Returns `count` ticks a minute apart, of which the last is `until` minutes before START_MS."""
    return [START_MS - MINUTE_MS * (until + number) for number in reversed(range(count))]


def create(node: Node, job: int, ticks_ms: list[int], **fields: Any) -> command_pb2.CreateBackfill:
    row = node.job(job)
    profile = command_pb2.Profile()
    profile.CopyFrom(node.machine.profile(row.profile))
    profile.priority = fields.pop("priority", 0)
    values = {
        "start_ms": ticks_ms[0] if ticks_ms else 0,
        "end_ms": ticks_ms[-1] + 1 if ticks_ms else 1,
        "interval_ms": SECOND_MS,
        "job_profile": row.profile,
        "job_schedule": row.schedule,
    }
    return command_pb2.CreateBackfill(
        job=job, ticks_ms=id_columns.pack_ids(ticks_ms), profile=profile.SerializeToString(), **{**values, **fields}
    )
