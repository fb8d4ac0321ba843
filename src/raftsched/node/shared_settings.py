"""Finds the settings that should be equal on all nodes, and are not. They take effect when their node leads."""

from collections.abc import Iterator, Mapping

from raftsched.model.durations import format_duration
from raftsched.model.phrases import listed, rough_size
from raftsched.model.retention import SizeBudget
from raftsched.node.config import NodeConfig


def shared_settings(config: NodeConfig) -> str:
    """Returns a line "KEY=VALUE" for each of those settings. The keys are those of the settings file."""
    retention = config.retention
    durations_ms = {
        "session_ttl": config.session_ttl_ms,
        "verify_every": config.verify_every_ms,
        "alerts.queue_stalled_after": config.alerts.queue_stalled_after_ms,
        "retention.max_age": retention.age_ms,
        "retention.request_ids": retention.request_id_age_ms,
        "retention.dead_letter_max_age": retention.dead_letter_max_age_ms,
        "retention.audit_age": retention.audit_age_ms,
        "retention.event_age": retention.event_age_ms,
        "retention.min_age": retention.min_age_ms,
    }
    values = {key: format_duration(value_ms) for key, value_ms in durations_ms.items()} | {
        "retention.max_executions": str(retention.executions),
        "retention.dead_letter_quota": str(retention.dead_letter_quota),
        "retention.audit_records": str(retention.audit_records),
        "retention.max_size": _budget(retention.max_size),
    }
    return "\n".join(map("=".join, values.items()))


def disagreements(by_node: Mapping[int, str]) -> Iterator[str]:
    """Yields a warning for each key with several values in the nodes' `shared_settings`. A node may lack any key."""
    by_key: dict[str, dict[str, list[str]]] = {}
    for node, settings in sorted(by_node.items()):
        for key, _, value in (line.partition("=") for line in settings.splitlines()):
            by_key.setdefault(key, {}).setdefault(value, []).append(f"node {node}")
    for key, nodes in by_key.items():
        if len(nodes) > 1:
            values = "; ".join(f"{value} on {listed(names)}" for value, names in nodes.items())
            yield f"the setting {key} differs between the nodes ({values}), so a change of leader can change it"


def _budget(budget: SizeBudget | None) -> str:
    if budget is None:
        return "unset"
    return rough_size(budget.size_bytes) if budget.size_bytes else f"{budget.percent}%"
