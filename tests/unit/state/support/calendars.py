"""Puts calendars, and creates jobs that use them."""

from raftsched.internal.v1 import command_pb2
from raftsched.store import rows
from raftsched.v1 import calendar_pb2
from tests.unit.state.support.machines import Node, create_command, minutely


def put(*dates: str, name: str = "closed", replaced: int = 0, namespace: str = "default") -> command_pb2.PutCalendar:
    calendar = calendar_pb2.Calendar(namespace=namespace, name=name, dates=dates)
    return command_pb2.PutCalendar(calendar=calendar.SerializeToString(deterministic=True), replaced=replaced)


def version(node: Node, name: str = "closed") -> int:
    value = node.machine.find_calendar("default", name)
    return rows.CALENDAR.unpack_from(value)[0] if value is not None else 0


def job_with(*calendars: str, version: int) -> command_pb2.CreateJobs:
    command = create_command(ticks_ms=minutely(3))
    schedule = command_pb2.Schedule(expression="* * * * *", time_zone="UTC")
    for name in calendars:
        schedule.calendars.add(namespace="default", calendar=name, rule=1)
    command.schedules[0].schedule = schedule.SerializeToString()
    command.schedules[0].rules.calendars_version = version
    return command
