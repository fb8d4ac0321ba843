"""Formats lists, counts, times, durations and callers for human-readable messages."""

from collections.abc import Iterable, Mapping
from datetime import datetime

from raftsched.model.durations import format_duration
from raftsched.model.limits import DAY_MS, HOUR_MS, SECOND_MS
from raftsched.model.zones import TICKS_END_MS, zone
from raftsched.v1 import audit_pb2

# Numbered as in cron.
WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")

# The caution that goes with a replay from a step or a wait.
NOT_UNDONE = (
    "The effects of forgotten steps are not undone. If one of them undid an earlier step, as a refund undoes a charge, "
    "begin at that earlier step"
)


def listed(items: Iterable[str], word: str = "and") -> str:
    """Joins one or more items: "a, b and c"."""
    *first, last = items
    return f"{', '.join(first)} {word} {last}" if first else last


def differing(by_node: Mapping[int, str]) -> str:
    """Returns "a on node 1 and node 3; b on node 2", or "" if all nodes have the same value."""
    nodes: dict[str, list[str]] = {}
    for node, value in sorted(by_node.items()):
        nodes.setdefault(value, []).append(f"node {node}")
    return "; ".join(f"{value} on {listed(names)}" for value, names in nodes.items()) if len(nodes) > 1 else ""


def zone_data_warning(releases: Mapping[int, str]) -> str:
    """Returns a warning if the nodes' releases of the tz database differ, and otherwise ""."""
    values = differing(releases)
    return values and (
        f"the time zone database differs between the nodes ({values}), so a change of leader can skip or repeat a tick;"
        " install the same version of tzdata on all nodes, and restart them"
    )


def counted(count: int, noun: str) -> str:
    """Returns "1 job" or "2,000 jobs"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def sentence(text: str) -> str:
    """Returns the text with an initial capital and one full stop."""
    return text[:1].upper() + text[1:].removesuffix(".") + "." if text else ""


def step_title(workflow: int | None, workflow_name: str, step: str) -> str:
    """Returns "daily-import / prices", or "workflow 12 / prices"; empty without a step."""
    return step and f"{workflow_name or f'workflow {workflow}'} / {step}"


def time_of_day(wall_s: int) -> str:
    """Returns "02:30", with seconds if there are any."""
    return f"{wall_s // 3600 % 24:02}:{wall_s // 60 % 60:02}:{wall_s % 60:02}".removesuffix(":00")


def moment(time_ms: int, time_zone: str) -> str:
    """Returns "Sun 2027-03-28 03:00 CEST"."""
    # Some zones cannot show the last hours of the year 9999.
    local = datetime.fromtimestamp(time_ms // 1000, zone(time_zone if time_ms < TICKS_END_MS else "UTC"))
    return f"{WEEKDAYS[local.isoweekday() % 7][:3]} {local.date()} {str(local.time()).removesuffix(':00')} {local:%Z}"


def rough_duration(length_ms: int) -> str:
    """Returns a duration rounded down to at most two units, such as "3h20m"."""
    unit_ms = HOUR_MS if length_ms >= DAY_MS else 60 * SECOND_MS if length_ms >= HOUR_MS else SECOND_MS
    return format_duration(max(0, length_ms - length_ms % unit_ms))


def rough_size(size_bytes: int) -> str:
    """Returns "312 MiB" or "1.5 GiB"."""
    power = min(max(1, (size_bytes.bit_length() - 1) // 10), 4)
    amount = size_bytes / 1024**power
    return f"{amount:,.{1 if amount < 10 else 0}f} {'KMGT'[power - 1]}iB"


def caller_name(caller: audit_pb2.Caller) -> str:
    """Returns the caller's name, with "(stated)" if it is not authenticated; empty for an anonymous caller."""
    if caller.proof == audit_pb2.CALLER_PROOF_STATED:
        return f"{caller.name} (stated)"
    is_token = caller.proof == audit_pb2.CALLER_PROOF_TOKEN
    authenticated = f"token {caller.name}" if is_token else caller.name
    return f"{caller.stated_name} (stated, with {authenticated})" if caller.stated_name else authenticated


def hosts_phrase(hosts: Iterable[str], most: int = 5) -> str:
    """Names distinct hosts in order, as in "db1, web1 and 8 more hosts"."""
    names = sorted(set(hosts))
    if len(names) > most:
        return f"{', '.join(names[:most])} and {counted(len(names) - most, 'more host')}"
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))
