"""Explains one scheduled time of a job, for `raftsched why`.

The time is either a recorded occurrence (run, queued or skipped), or a tick that a calendar, one of the schedule's
`exclude` expressions or a DST change has moved or excluded. Ticks of the second kind are not stored. They are computed
from the schedule, as *annotations* that say what happened to the tick.
"""

from raftsched.api.explain.context import ExplainContext, command_with_name, make_explanation
from raftsched.api.explain.executions import LATE_CAUSES, LATE_REMEDY, explain_execution
from raftsched.api.explain.upstreams import failed_upstreams
from raftsched.model.plans import Plan
from raftsched.model.schedule_annotations import AnnotationKind
from raftsched.state.queries.jobs import JobRecord
from raftsched.state.queries.occurrences import OccurrenceRecord
from raftsched.state.rules.occurrences.calendars import calendar_finder
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2
from raftsched.v1.explain_pb2 import Explanation

BACKFILL = "start a backfill to run the missed ticks"
# For each SkipReason: the ExplainReason, the cause in words, and the remedy.
_SKIPS: dict[int, tuple[str, str, str]] = {
    execution_pb2.SKIP_REASON_OVERLAP: (
        "OVERLAP",
        "an earlier run had not finished",
        "shorten the runs, or change the job's overlap policy",
    ),
    execution_pb2.SKIP_REASON_CATCH_UP: (
        "MISSED",
        "the cluster was down or behind",
        f"{BACKFILL}; the catch-up policy `all` runs them automatically",
    ),
    execution_pb2.SKIP_REASON_CANCELLED: ("CANCELLED", "the job was cancelled", ""),
    execution_pb2.SKIP_REASON_PAUSED: ("JOB_PAUSED", "the job was paused", BACKFILL),
    execution_pb2.SKIP_REASON_START_DEADLINE: (
        "START_DEADLINE",
        f"its start deadline passed {LATE_CAUSES}",
        LATE_REMEDY,
    ),
    execution_pb2.SKIP_REASON_UPDATED: ("SCHEDULE_CHANGED", "the job was changed", BACKFILL),
    execution_pb2.SKIP_REASON_NOT_NEEDED: ("NOT_NEEDED", "no upstream failed, and its rule is any_failed", ""),
}
# A user's action causes these skips, so the explanation points to the audit trail.
_IN_AUDIT = ("CANCELLED", "JOB_PAUSED", "SCHEDULE_CHANGED")
# The ExplainReason and the remedy for each kind of schedule annotation that moves or removes a tick.
_ANNOTATIONS = {
    AnnotationKind.CALENDAR_MOVED: ("CALENDAR_MOVED", "change the calendar, or trigger the job"),
    AnnotationKind.CALENDAR_EXCLUDED: ("CALENDAR_EXCLUDED", "change the calendar, or trigger the job"),
    AnnotationKind.EXCLUDED: ("EXCLUDED", "change the job's exclusions, or trigger the job"),
    AnnotationKind.GAP_SKIPPED: ("CLOCK_CHANGE", "the gap policy `shift` runs a fixed time of day right after the gap"),
    AnnotationKind.GAP_SHIFTED: ("CLOCK_CHANGE", ""),
}


def explain_occurrence(ctx: ExplainContext, job: JobRecord, item: OccurrenceRecord) -> list[Explanation]:
    """Returns one or more explanations for a recorded occurrence, or for a range of skipped occurrences."""
    if item.execution is not None:
        return explain_execution(ctx, item.execution)
    name, first, show = ctx.job(job.id), ctx.at(item.scheduled_for_ms), f"job occurrences {job.id}"
    if item.queued and job.row.state in rows.PAUSED_STATES:
        summary = f"{name} defers its run of {first} until the job is resumed"
        return [
            make_explanation(
                "JOB_PAUSED", summary, "ask about the job to see who paused it", ctx.details_command(job.id)
            )
        ]
    if item.queued and (paused_ms := ctx.extra(job.id, keys.EXTRA_COMPLETED_PAUSE)):
        summary = f"{name} has deferred its run of {first} since it was paused on {ctx.at(paused_ms)}"
        return [make_explanation("JOB_PAUSED", summary, "resume the job", f"job resume {job.id}")]
    if item.queued:
        summary = f"{name} defers its run of {first} until the earlier runs have finished"
        return [make_explanation("OVERLAP", summary, "wait, or cancel the unfinished run", show)]
    runs = f"its run of {first}" if item.count == 1 else f"{item.count:,} runs from {first} to {ctx.at(item.last_ms)}"
    if item.skipped == execution_pb2.SKIP_REASON_UPSTREAM:
        return [failed_upstreams(ctx, job, item.last_ms, f"{name} skipped {runs}")]
    reason, cause, remedy = _SKIPS[item.skipped]
    remedy = backfill_remedy(ctx, job, remedy) if BACKFILL in remedy else ctx.remedy_if_live(job.id, remedy)
    command = f"audit --job {job.id}" if reason in _IN_AUDIT else show
    return [make_explanation(reason, f"{name} skipped {runs} because {cause}", remedy, command)]


def backfill_remedy(ctx: ExplainContext, job: JobRecord, remedy: str = BACKFILL) -> str:
    """Returns `remedy`, which suggests a backfill (running the job for past ticks), if the job can be backfilled.

    Returns "" for a job that has no recurring schedule or is cancelled or retired. If one of the job's calendars has
    been deleted, returns a note that says so.
    """
    if job.schedule is None:
        return ""
    find = calendar_finder(ctx.view)
    if gone := [use.calendar for use in job.schedule.calendars if find(use.namespace, use.calendar) is None]:
        remedy = f"a backfill is refused until the calendar {gone[0]} exists again"
    return ctx.remedy_if_live(job.id, remedy)


def explain_annotations(
    ctx: ExplainContext, job: JobRecord, plan: Plan, after_ms: int, until_ms: int
) -> list[Explanation]:
    """Explains the ticks in a time range that were moved or excluded: the first tick for each kind of cause.

    Uses the calendars as they are now, which may differ from what they were at the time.
    """
    after_ms = max(after_ms, scheduled_since_ms(ctx, job))
    namespace = "" if job.profile.namespace == "default" else f" --namespace {job.profile.namespace}"
    found: dict[AnnotationKind, Explanation] = {}
    for annotation in plan.marks(after_ms, until_ms)[0]:
        if annotation.kind in _ANNOTATIONS and annotation.kind not in found and annotation.time_ms > after_ms:
            reason, remedy = _ANNOTATIONS[annotation.kind]
            command = (
                command_with_name(f"calendar get{namespace}", annotation.cause) if reason.startswith("CALENDAR") else ""
            )
            found[annotation.kind] = make_explanation(
                reason, annotation.note, ctx.remedy_if_live(job.id, remedy), command, until_ms=annotation.tick_ms
            )
    return list(found.values())


def scheduled_since_ms(ctx: ExplainContext, job: JobRecord) -> int:
    """Returns the time since which the job has had its current schedule."""
    return ctx.extra(job.id, keys.EXTRA_SCHEDULED_SINCE) or job.row.created_ms
