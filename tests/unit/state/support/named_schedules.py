"""Builds ChangeSchedules commands as a node does."""

from typing import Any

from raftsched.api.named_schedules.commands import Portion, command_of
from raftsched.api.named_schedules.edits import Changes
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.internal.v1 import command_pb2
from raftsched.v1 import job_pb2
from tests.unit.state.support.machines import MINUTE_MS, Node

MINUTELY = {"interval": {"every": {"seconds": 60}}}


def change_command(now_ms: int, *changes: dict[str, Any], key: bytes = b"") -> command_pb2.ChangeSchedules:
    """Each change has the fields of a ScheduleChange for the handler "h"."""
    valid = Changes(job_pb2.ChangeSchedulesRequest(changes=[{"handler": "h"} | one for one in changes]))
    request = command_pb2.ScheduleRequest(namespace=valid.namespace, count=len(changes), fingerprint=valid.fingerprint)
    request.key = key and key.ljust(32)
    return command_of([Portion(request, valid.edits, 0)], now_ms, no_calendar).change_schedules


def date(time_ms: int) -> dict[str, int]:
    return {"seconds": time_ms // 1000}


def fire_for(node: Node, minutes: int) -> None:
    for _ in range(minutes):
        node.advance(MINUTE_MS)
        node.fire()
