"""Finds the settings that should be equal on all nodes, and are not. They take effect when their node leads."""

from collections.abc import Iterator, Mapping

from raftsched.model.durations import format_duration
from raftsched.model.phrases import differing, rough_size, zone_data_warning
from raftsched.model.retention import SizeBudget
from raftsched.model.zones import database_version
from raftsched.node.config import NodeConfig

_ZONE_DATA = "time_zone_database"


def shared_settings(config: NodeConfig) -> str:
    """Returns a line "KEY=VALUE" for each of those settings. The keys are those of the settings file.

    The release of the tz database counts as a setting too.
    """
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
        _ZONE_DATA: database_version(),
    }
    return "\n".join(map("=".join, values.items()))


def disagreements(by_node: Mapping[int, str]) -> Iterator[str]:
    """Yields a warning for each key with several values in the nodes' `shared_settings`. A node may lack any key."""
    by_key: dict[str, dict[int, str]] = {}
    for node, settings in sorted(by_node.items()):
        for key, _, value in (line.partition("=") for line in settings.splitlines()):
            by_key.setdefault(key, {})[node] = value
    if warning := zone_data_warning(by_key.pop(_ZONE_DATA, {})):
        yield warning
    for key, nodes in by_key.items():
        if values := differing(nodes):
            yield f"the setting {key} differs between the nodes ({values}), so a change of leader can change it"


def _budget(budget: SizeBudget | None) -> str:
    if budget is None:
        return "unset"
    return rough_size(budget.size_bytes) if budget.size_bytes else f"{budget.percent}%"
