"""Creates cron jobs, and replaces the ticks of their schedule."""

from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys
from raftsched.v1 import job_pb2
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, create_command

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
ALL = job_pb2.CATCH_UP_POLICY_ALL
OLD = command_pb2.TickRules(time_zone_database="2026a")
NEW = command_pb2.TickRules(time_zone_database="2026b")


def minute(number: int) -> int:
    return START_MS + number * MINUTE_MS


def jobs(node: Node, ticks: Iterable[int], count: int = 1, **settings: object) -> list[int]:
    command = create_command(
        count, ticks_ms=[minute(number) for number in ticks], **{"overlap": ALLOW, "catch_up": ALL, **settings}
    )
    command.schedules[0].rules.CopyFrom(OLD)
    return list(node.do(command).job_ids)


def replace(
    after: int, ticks: Iterable[int], *, final: bool = False, replaced: command_pb2.TickRules = OLD
) -> command_pb2.ReplaceTicks:
    return command_pb2.ReplaceTicks(
        schedule=1,
        replaced=replaced,
        rules=NEW,
        after_ms=minute(after),
        ticks_ms=[minute(number) for number in ticks],
        final=final,
    )


def ticks(node: Node) -> list[int]:
    return [(keys.unpack_tick(key)[1] - START_MS) // MINUTE_MS for key, _ in node.table("ticks")]
