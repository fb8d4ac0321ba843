"""Explains a dependent job for `raftsched why`, by the upstreams that keep its dependency rule from being met.

A job with recurring upstreams has one *instance* for each of their ticks. The instance collects the upstreams' outcomes
for that tick, and is *open* until the rule is decided. A *root* is a direct or indirect upstream that has its own
schedule.
"""

from enum import IntEnum
from itertools import islice

from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, make_explanation
from raftsched.api.explain.replays import may_succeed
from raftsched.model.dag import Rule
from raftsched.model.phrases import listed
from raftsched.model.transitions import TERMINAL
from raftsched.state.queries.backfills import pending_among, running_backfill
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.queries.search.executions import chain
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Outcome
from raftsched.v1.explain_pb2 import Explanation

# The most jobs to visit when searching the dependency graph for an upstream that may still finish.
_MAX_SEARCHED = 200
# How many of an upstream's newest executions are searched for an unfinished one.
_RECENT = 20


class _Prospect(IntEnum):
    """The chance that an upstream which has not succeeded still can, ordered from worst to best.

    NONE: it cannot. UNKNOWN: the upstream did not run, or its outcome is not stored. REPLAY: its dead letter can be
    replayed.
    """

    NONE = 0
    UNKNOWN = 1
    REPLAY = 2


_REMEDIES = {
    _Prospect.NONE: "the failure cannot be replayed, so only a new run can make up for it",
    _Prospect.UNKNOWN: "find out why the upstream did not run",
    _Prospect.REPLAY: "a successful replay of the failure lets it run",
}


def open_instance_ms(ctx: ExplainContext, job: JobRecord, before_ms: int = keys.MAX_MS) -> int:
    """Returns the tick of the job's newest instance before `before_ms` if that instance is still open, and
    otherwise 0.
    """
    view, packed_job = ctx.view, keys.pack_id(job.id)
    cursor = view.cursor(view.tables.waits)
    if not seek_before(cursor, packed_job + keys.pack_id(before_ms)):
        return 0
    instance = cursor.key()[keys.WAIT_INSTANCE]
    value = view.get(view.tables.waits, packed_job + instance) if instance else None
    return keys.unpack_id(instance) if value and Instance.unpack(value).state == InstanceState.OPEN else 0


def current_instance_ms(ctx: ExplainContext, job: JobRecord) -> int:
    """Like `open_instance_ms`, but returns 0 for an old instance that can never be decided.

    That is an instance whose job has already run for a later tick, and which waits for a root that has no run for the
    instance's tick and never will.
    """
    instance_ms, last_row = open_instance_ms(ctx, job), job.last_execution_row
    is_passed = last_row is not None and 0 < instance_ms < rows.number_at(last_row, rows.EXECUTION_SCHEDULED_FOR)
    return 0 if is_passed and _absent_roots(ctx, job, instance_ms) else instance_ms


def unfinished_upstreams(ctx: ExplainContext, job: JobRecord, instance_ms: int) -> Explanation:
    """Explains a job that is waiting for upstreams.

    `instance_ms` is the tick of the waiting instance. It is 0 for a job that runs once, and for a recurring job that
    has no open instance.
    """
    is_error_step = job.profile.dependency_rule == Rule.ANY_FAILED
    if instance_ms and not is_error_step and (absent := _absent_roots(ctx, job, instance_ms)):
        cause = f"{ctx.jobs(absent)} {'has' if len(absent) == 1 else 'have'} no run at that time"
        return make_explanation(
            "UPSTREAM_FAILED",
            f"{ctx.job(job.id)} has no run for {ctx.at(instance_ms)} because {cause}",
            "all upstreams must run for the same time, as they do after `workflow trigger` or a backfill of each",
            f"job occurrences {absent[0]}",
            blocking_job_ids=absent[:MAX_BLOCKING],
        )
    outcomes = _outcomes(ctx, job, instance_ms)
    waiting = [upstream for upstream, outcome in outcomes.items() if outcome.ended == Ended.NONE] or list(outcomes)
    completed = {} if instance_ms else {one: _completed_roots(ctx, one) for one in waiting[:MAX_BLOCKING]}
    if roots := sorted({root for found in completed.values() for root in found}):
        waiting = [upstream for upstream in waiting if not completed.get(upstream)]
        if not waiting or job.profile.dependency_rule not in (Rule.ANY_SUCCESS, Rule.ANY_FAILED):
            cause = f"{ctx.jobs(roots)} {'is' if len(roots) == 1 else 'are'} complete"
            return make_explanation(
                "UPSTREAM_UNFINISHED",
                f"{ctx.job(job.id)} has no further run because {cause}",
                "it runs again once that upstream has a new schedule",
                ctx.details_command(roots[0]),
                blocking_job_ids=roots[:MAX_BLOCKING],
            )
    coming = " before its next run" if job.wait and job.wait.recurring else ""
    run = f" the run of {ctx.at(instance_ms)}" if instance_ms else coming
    return make_explanation(
        "UPSTREAM_UNFINISHED",
        f"{ctx.job(job.id)} waits for {ctx.jobs(waiting)} to finish{run}",
        f"it runs once its rule {_rule(job)} is met",
        ctx.details_command(waiting[0]),
        blocking_job_ids=waiting[:MAX_BLOCKING],
    )


def lost_upstreams(ctx: ExplainContext, job: JobRecord) -> Explanation | None:
    """Explains a recurring dependent job none of whose recurring upstreams will run again.

    Returns None for any other dependent job.
    """
    assert job.wait is not None
    gone = list(id_columns.unpack_ids(job.wait.gone))
    if not gone or len(gone) < job.wait.total - job.wait.once:
        return None
    return make_explanation(
        "NOT_NEEDED" if job.profile.dependency_rule == Rule.ANY_FAILED else "UPSTREAM_FAILED",
        f"{ctx.job(job.id)} gets no further tick because {ctx.jobs(gone)} will not run again",
        "register the job again, with an upstream that still runs",
        ctx.details_command(gone[0]),
        blocking_job_ids=gone[:MAX_BLOCKING],
    )


def failed_upstreams(ctx: ExplainContext, job: JobRecord, instance_ms: int, subject: str) -> Explanation:
    """Explains an instance whose dependency rule can no longer be met. `subject` starts the summary.

    Retention may have removed the upstreams' outcomes, in which case the cause is described generically.
    """
    if job.profile.dependency_rule == Rule.ANY_FAILED:
        return make_explanation("NOT_NEEDED", f"{ctx.job(job.id)} is not needed because no upstream failed", "")
    outcomes = _outcomes(ctx, job, instance_ms)
    failed = [upstream for upstream, outcome in outcomes.items() if outcome.ended == Ended.FAILED]
    skipped = [upstream for upstream, outcome in outcomes.items() if outcome.ended in (Ended.SKIPPED, Ended.EXCLUDED)]
    if job.profile.dependency_rule == Rule.NONE_FAILED:
        skipped = []
    causes = [f"{ctx.jobs(jobs)} {verb}" for jobs, verb in ((failed, "failed"), (skipped, "did not run")) if jobs]
    blocking = (failed + skipped or list(outcomes))[:MAX_BLOCKING]
    executions = [outcomes[upstream].execution for upstream in failed if outcomes[upstream].execution]
    # With any_success one upstream is enough, so report the upstream with the best prospect. With the other rules,
    # report the worst.
    choose = max if job.profile.dependency_rule == Rule.ANY_SUCCESS else min
    cause = choose(failed + skipped or blocking, key=lambda upstream: _prospect(ctx, job, outcomes[upstream]))
    remedy = _REMEDIES[_prospect(ctx, job, outcomes[cause])]
    return make_explanation(
        "UPSTREAM_FAILED",
        f"{subject} because {listed(causes or ['an upstream did not succeed'])}, and its rule is {_rule(job)}",
        remedy,
        ctx.details_command(cause, outcomes[cause].execution if cause in failed else 0),
        blocking_job_ids=blocking,
        blocking_execution_ids=executions[:MAX_BLOCKING],
    )


def _prospect(ctx: ExplainContext, job: JobRecord, outcome: Outcome) -> _Prospect:
    if outcome.ended != Ended.FAILED or not outcome.execution:
        return _Prospect.UNKNOWN
    is_open = job.row.state != rows.JOB_CANCELLED and may_succeed(ctx, outcome.execution)
    return _Prospect.REPLAY if is_open else _Prospect.NONE


def _absent_roots(ctx: ExplainContext, job: JobRecord, instance_ms: int) -> list[int]:
    """Returns the roots that the instance waits for although they have no run for its tick and never will.

    Returns [] if any upstream that the instance waits for may still finish.
    """
    absent: list[int] = []
    waiting, seen = [job], {job.id}
    while waiting:
        one = waiting.pop()
        if len(seen) > _MAX_SEARCHED or (one is not job and _has_run(ctx, one, instance_ms)):
            return []
        if one.wait is None:
            is_to_fire = one.row.state in rows.TICKING_STATES and one.row.scheduled_for_ms <= instance_ms
            if one.schedule is None or is_to_fire or pending_among(ctx.view, one.id, [instance_ms]):
                return []
            absent.append(one.id)
            continue
        lacking = [key for key, outcome in _outcomes(ctx, one, instance_ms).items() if outcome.ended == Ended.NONE]
        if not lacking or not one.wait.recurring or one.row.state == rows.JOB_BLOCKED_PAUSED:
            return []
        waiting += filter(None, (get_job(ctx.view, upstream) for upstream in lacking if upstream not in seen))
        seen.update(lacking)
    return sorted(absent)


def _completed_roots(ctx: ExplainContext, upstream: int) -> list[int]:
    """Returns the COMPLETED roots that supplied the upstream's ticks.

    Returns [] if the upstream may still get a tick.
    """
    roots: list[int] = []
    waiting, seen = [upstream], {upstream}
    while waiting:
        job = get_job(ctx.view, waiting.pop())
        if (
            job is None
            or job.row.state == rows.JOB_CANCELLED
            or not (job.schedule or (job.wait and job.wait.recurring))
        ):
            continue
        if len(seen) > _MAX_SEARCHED or _has_work(ctx, job):
            return []
        if job.wait is not None:
            waiting += (new := set(id_columns.unpack_ids(job.wait.upstreams)) - seen)
            seen |= new
        elif job.row.state == rows.JOB_COMPLETED:
            roots.append(job.id)
        else:
            return []
    return roots


def _has_work(ctx: ExplainContext, job: JobRecord) -> bool:
    """Whether the job has a running backfill, an open instance, or a recent execution that is unfinished."""
    if running_backfill(ctx.view, job.id) or open_instance_ms(ctx, job):
        return True
    links = islice(chain(ctx.view, job.id, job.row.last_execution), _RECENT)
    return any(row is not None and row[rows.EXECUTION_STATUS] not in TERMINAL for _, row, _ in links)


def _has_run(ctx: ExplainContext, job: JobRecord, time_ms: int) -> bool:
    """Whether the job has an execution for that time, or an occurrence for it that is queued to run.

    Only one page of the job's history is searched. If that is not enough to decide, returns True.
    """
    position = OccurrencePosition(time_ms + 1, job.row.last_execution if job.wait is None else 0)
    page = list_occurrences(ctx.view, job.id, start_ms=time_ms, position=position, limit=1)
    return any(not one.skipped for one in page.items) if page.items else page.next is not None


def _rule(job: JobRecord) -> str:
    return Rule(job.profile.dependency_rule).name.lower()


def _outcomes(ctx: ExplainContext, job: JobRecord, instance_ms: int) -> dict[int, Outcome]:
    """Returns the outcome of each upstream for one instance. An upstream that has not finished has Ended.NONE."""
    assert job.wait is not None
    view, gone, outcomes = ctx.view, id_columns.unpack_ids(job.wait.gone), {}
    for upstream in id_columns.unpack_ids(job.wait.upstreams):
        # A one-off upstream's outcome is stored under tick 0, and counts for every instance.
        found = view.get_many(
            view.tables.waits, [id_columns.pack_ids((job.id, at, upstream)) for at in (instance_ms, 0)]
        )
        absent = Outcome(Ended.SKIPPED if upstream in gone else Ended.NONE, 0)
        outcomes[upstream] = Outcome.unpack(found[0][1]) if found else absent
    return outcomes
