"""Describes the members' disk forecasts and the size budget for the health report, and finds their problems."""

import math

from raftsched.api.health.problems import problem
from raftsched.api.jobs.messages import optional_duration, optional_timestamp
from raftsched.dispatch.cluster_view import ClusterView
from raftsched.internal.v1.report_pb2 import BudgetStatus, DiskOutlook
from raftsched.model.disk_capacity import is_too_small
from raftsched.model.durations import format_duration
from raftsched.model.growth import Part
from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS
from raftsched.model.phrases import counted, listed, rough_size
from raftsched.model.size_budget import STAGES
from raftsched.store.environment import View
from raftsched.store.meta import eviction_rows
from raftsched.store.sizes import part_bytes, table_bytes
from raftsched.v1.cluster_pb2 import DiskForecast, HealthProblem, Storage

_NO_FIT = (
    "A shorter `max_age` would not help. Look for waiting jobs, dead letters and dedup keys, and for"
    " jobs with a retention of their own, or enlarge the disks."
)


def assess_storage(known: ClusterView, view: View, now_ms: int) -> tuple[Storage, list[HealthProblem]]:
    budget = known.budget
    disks = {peer.node_id: peer.disk for peer in known.peers if peer.disk and not peer.is_silent}
    until_ms = eviction_rows.evicted_until_ms(view)
    is_shortened = eviction_rows.is_shortened(view, now_ms, budget.max_age_ms)
    limit = f"a size budget of {rough_size(budget.budget_bytes)}" if budget.budget_bytes else "no size budget"
    sentences, problems = [f"The state takes {rough_size(view.used_bytes)}, and has {limit}."], []
    if is_shortened:
        sentences.append(_shortened(view, now_ms))
    if budget.is_unmet and (budget.is_exhausted or not budget.warning):
        problems.append(_unmet_budget(budget, view))
    elif budget.warning:
        next_step = "To keep them, raise `max_size` under `[retention]`."
        problems.append(problem("SIZE_BUDGET", budget.warning, next_step, severe=False))
    for node, disk in disks.items():
        if is_too_small(disk.disk_bytes, budget.budget_bytes):
            summary = f"The disk of node {node} has {rough_size(disk.disk_bytes)}, too little for {limit}."
            problems.append(
                problem("SIZE_BUDGET", summary, "Enlarge it, or lower `max_size`.", node=node, severe=False)
            )
    if disks:
        capacity, node = min((disk.state_bytes + disk.room_bytes, node) for node, disk in disks.items())
        if capacity < budget.budget_bytes:
            sentences.append(f"Only {rough_size(capacity)} fit on the disk of node {node}, so lower `max_size`.")
        # All nodes store the same data, so one problem stands for all disks.
        node, disk = min(disks.items(), key=lambda one: _urgency(one[1]))
        if disk.is_urgent:
            severe = disk.full_in_ms < DAY_MS
            problems.append(problem("DISK_FILLING", _outlook(node, disk), _remedy(disk), node=node, severe=severe))
        else:
            sentences += _outlook(node, disk), _remedy(disk) if disk.HasField("full_in_ms") else ""
    storage = Storage(
        summary=" ".join(filter(None, sentences)),
        budget_bytes=budget.budget_bytes,
        evicted_until_time=optional_timestamp(until_ms if is_shortened else None),
        disks=[_forecast(node, disk, now_ms) for node, disk in sorted(disks.items())],
    )
    return storage, problems


def _shortened(view: View, now_ms: int) -> str:
    records_ms = eviction_rows.evicted_until_ms(view, [one for one in STAGES if not one.large_only])
    lengths = [f"of successes to {_about(now_ms - records_ms)}"] if records_ms else []
    if (large_ms := eviction_rows.evicted_until_ms(view)) > records_ms:
        lengths.append(f"of large payloads and results to {_about(now_ms - large_ms)}")
    return f"The budget has shortened the history {', and '.join(lengths)}."


def _urgency(disk: DiskOutlook) -> tuple[bool, float]:
    return not disk.is_urgent, disk.full_in_ms if disk.HasField("full_in_ms") else math.inf


def _forecast(node: int, disk: DiskOutlook, now_ms: int) -> DiskForecast:
    return DiskForecast(
        node=node,
        disk_bytes=disk.disk_bytes,
        state_bytes=disk.state_bytes,
        room_bytes=disk.room_bytes,
        growth_bytes_per_day=disk.bytes_per_day,
        observed=optional_duration(disk.observed_ms),
        full_time=optional_timestamp(now_ms + disk.full_in_ms if disk.HasField("full_in_ms") else None),
        fitting_max_age=optional_duration(_rounded_ms(disk.fitting_age_ms)),
        fitting_request_ids=optional_duration(_rounded_ms(disk.fitting_request_id_age_ms)),
        fitting_audit_age=optional_duration(_rounded_ms(disk.fitting_audit_age_ms)),
    )


def _outlook(node: int, disk: DiskOutlook) -> str:
    if not disk.bytes_per_day:
        return "It shows no lasting growth." if disk.observed_ms else ""
    growth = f"At the growth of the last {_about(disk.observed_ms)}, {rough_size(disk.bytes_per_day)} a day,"
    if not disk.HasField("full_in_ms"):
        return f"{growth} what is retained fits on the disks."
    return f"{growth} the disk of node {node} will be full in about {_about(disk.full_in_ms)}."


def fitting_ages_ms(disk: DiskOutlook) -> dict[str, int]:
    """Returns the retention settings to change, with their new values."""
    ages_ms = {
        "max_age": disk.fitting_age_ms,
        "request_ids": disk.fitting_request_id_age_ms,
        "audit_age": disk.fitting_audit_age_ms,
    }
    return {name: _rounded_ms(age_ms) for name, age_ms in ages_ms.items() if age_ms}


def _remedy(disk: DiskOutlook) -> str:
    if settings := [f'`{name} = "{format_duration(age_ms)}"`' for name, age_ms in fitting_ages_ms(disk).items()]:
        return f"A retention of {listed(settings)} would fit. Set that under `[retention]`, or enlarge the disks."
    return _NO_FIT if disk.room_bytes else "Delete jobs, or enlarge the disks."


def _unmet_budget(budget: BudgetStatus, view: View) -> HealthProblem:
    excess = f"The state takes {rough_size(view.used_bytes)}, more than its budget of {rough_size(budget.budget_bytes)}"
    if not budget.is_exhausted:
        next_step = "Wait for it. If the state keeps growing, send fewer jobs."
        return problem("SIZE_BUDGET", f"{excess}. Old successes are still being removed.", next_step, severe=False)
    sizes = part_bytes(view)
    jobs = (
        f"jobs that are waiting, unsuccessful ({counted(view.state().dead_letters, 'dead letter')}), needed by other"
        f" jobs, or finished less than {format_duration(budget.min_age_ms)} ago"
    )
    size, what, remedy = max(
        (sizes[Part.JOBS], jobs, "Work off or delete such jobs, shorten `min_age`"),
        (sizes[Part.REQUEST_IDS], "request ids", "Shorten `request_ids`"),
        (sizes[Part.DEDUP_KEYS], "dedup keys", "Give `ctx.dedup()`, written keys and sets a shorter `keep=`"),
        (sizes[Part.AUDIT], "audit records", "Lower `audit_records`"),
        (table_bytes(view, view.tables.feed), "events of the change feed", "Set `event_age`"),
    )
    summary = f"{excess}, and no further success may be removed. {rough_size(size)} are {what}."
    return problem("SIZE_BUDGET", summary, f"{remedy}, or raise `max_size` under `[retention]`.", severe=False)


def _rounded_ms(length_ms: int) -> int:
    """Rounds down to the largest unit that fits at least twice."""
    unit_ms = next((one for one in (DAY_MS, HOUR_MS, MINUTE_MS) if length_ms >= 2 * one), SECOND_MS)
    return length_ms // unit_ms * unit_ms


def _about(length_ms: int) -> str:
    return format_duration(_rounded_ms(max(length_ms, SECOND_MS)))
