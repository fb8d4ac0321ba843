"""Computes the slots that endless backlogs deserve, by hierarchical weighted max-min fairness."""

import math
from collections.abc import Mapping, Sequence

from tests.sim.mixed_fleets.world import Workload

TIERS = ("queue", "priority", "tenant", "handler")


def fair_slots(
    slots: float,
    workloads: Sequence[Workload],
    tenant_weights: Mapping[str, int],
    caps: Mapping[Workload, int],
    tiers: Sequence[str] = TIERS,
) -> dict[Workload, float]:
    """Any two workloads must differ in a tier. What one cannot use because of its cap goes to its nearest siblings."""
    if len(workloads) == 1:
        return {workloads[0]: slots}
    groups: dict[str, list[Workload]] = {}
    for workload in workloads:
        groups.setdefault(getattr(workload, tiers[0]), []).append(workload)
    weights = {name: tenant_weights.get(name, 1) for name in groups}
    if tiers[0] == "priority":
        # The lower priorities share a tenth.
        weights[max(groups)] = max(1, 9 * (len(groups) - 1))
    most = {name: sum(caps.get(one, math.inf) for one in group) for name, group in groups.items()}
    found = {}
    for name in sorted(groups, key=lambda name: most[name] / weights[name]):
        share = min(most[name], slots * weights[name] / sum(weights.values()))
        found |= fair_slots(share, groups[name], tenant_weights, caps, tiers[1:])
        slots -= share
        del weights[name]
    return found
