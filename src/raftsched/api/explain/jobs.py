"""Explains the current situation of a job, for `raftsched why`.

The explanations are ordered by importance: an unfinished run, then whatever keeps the job from running, then a last run
that failed or was skipped. `periods.py` handles questions about a particular day or time.
"""

from itertools import islice

from raftsched.api.explain.backfills import explain_backfill
from raftsched.api.explain.circuits import circuits_first
from raftsched.api.explain.cleanups import explain_cleanups
from raftsched.api.explain.context import ExplainContext, make_explanation, pause_words, reason_of, remove_advice
from raftsched.api.explain.ejections import ejections_of_profile
from raftsched.api.explain.executions import explain_execution
from raftsched.api.explain.job_keys import CANCELLED_REMEDY, explain_job_ahead
from raftsched.api.explain.obstacles import lasting_obstacles, obstacles
from raftsched.api.explain.occurrences import explain_annotations, explain_occurrence
from raftsched.api.explain.upstreams import current_instance_ms, failed_upstreams, lost_upstreams, unfinished_upstreams
from raftsched.api.explain.waits import cancelled_with_tree
from raftsched.api.schedules.preview import registered_plan, runs_left
from raftsched.model.phrases import caller_name, counted, rough_duration
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.audit import last_pause, retirement
from raftsched.state.queries.executions import execution_record
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.workflow_runs import Graph
from raftsched.store import keys, rows
from raftsched.store.executions import orphan_rows
from raftsched.store.jobs import declared_keys, dormancy, predecessors, retirement_flags, schedule_records
from raftsched.v1 import job_pb2
from raftsched.v1.explain_pb2 import Explanation

# How many of a job's newest executions are searched for an unfinished or failed one.
_RECENT = 200
# The explanations' reason codes that indicate no problem: a healthy job has one of them between its runs.
_NORMAL_REASONS = ("NOT_DUE", "JITTER", "COMPLETED", "UPSTREAM_UNFINISHED", "AWAITING_TICKS")
# The states that a retiring (replaced or pruned) job can be in.
_STOPPED = (*rows.PAUSED_STATES, rows.JOB_COMPLETED, rows.JOB_CANCELLED)


def explain_job(ctx: ExplainContext, job: JobRecord) -> list[Explanation]:
    """Returns one or more explanations for a job, the most important first. The caller removes duplicates."""
    links = islice(chain(ctx.view, job.id, job.row.last_execution), _RECENT)
    recent = [execution_record(ctx.view, number, row, {}) for number, row, _ in links if row is not None]
    position = OccurrencePosition(keys.MAX_MS, job.row.last_execution)
    newest = list_occurrences(ctx.view, job.id, start_ms=0, position=position, limit=1).items
    last = [found for item in newest for found in explain_occurrence(ctx, job, item)]
    if not last and recent:
        last = explain_execution(ctx, recent[0])
    state = explain_state(ctx, job)
    is_normal = not state or reason_of(state[0]) in _NORMAL_REASONS
    if is_normal and job.waits:
        after_ms = newest[0].last_ms if newest else 0
        state = (
            explain_annotations(ctx, job, registered_plan(ctx.view, job), after_ms, job.row.scheduled_for_ms) + state
        )
    # `state` explains what the next occurrence waits for, and `last` what became of the latest one. The state comes
    # first, unless it shows no problem and the latest occurrence has not succeeded.
    is_last_first = is_normal and last and reason_of(last[0]) != "SUCCEEDED"
    found = last + state if is_last_first else state + last

    unfinished = [record for record in recent if record.row.status not in TERMINAL]
    limits_overlap = job.profile.overlap != job_pb2.OVERLAP_POLICY_ALLOW or job.profile.overlap_limit
    orphaned = _runs_with_orphans(ctx, job) if limits_overlap and not unfinished else []
    if orphaned and last and reason_of(last[0]) == "OVERLAP":
        summary = f"{last[0].summary} Execution {orphaned[0]} has ended, but has unfinished descendants"
        remedy, command = "wait for them, or cancel them", f"execution tree {orphaned[0]}"
        last[0].CopyFrom(make_explanation("OVERLAP", summary, remedy, command, blocking_execution_ids=orphaned))
    if limits_overlap and (unfinished or orphaned or _has_predecessor_run(ctx, job)):
        remove_advice(found, "job trigger")
    if unfinished:
        in_progress = explain_execution(ctx, unfinished[0])
        if last and reason_of(last[0]) == "OVERLAP":
            last[0].blocking_execution_ids.append(unfinished[0].id)
        # The unfinished execution is normally explained first. If it is simply running, and the job's state or a skip
        # due to overlap is blocking further runs, that cause comes before it.
        is_blocked = reason_of(in_progress[0]) == "RUNNING" and (not is_normal or reason_of(found[0]) == "OVERLAP")
        found = found[:1] + in_progress + found[1:] if is_blocked else in_progress + found
    elif is_normal and job.row.state in (rows.JOB_WAITING, rows.JOB_BLOCKED):
        found += lasting_obstacles(
            ctx, job.profile.queue, job.profile.handler, "its next run would wait", job.profile.namespace
        )
    dead = [one for one in recent if one.row.status == ExecutionState.DEAD_LETTER and not one.row.replayed_as]
    return found + explain_backfill(ctx, job) + (explain_execution(ctx, dead[0]) if dead else [])


def explain_unfinished(ctx: ExplainContext, job: JobRecord) -> list[Explanation]:
    """Explains the newest unfinished execution of a replaced or pruned job. Returns [] if it has none."""
    if job.row.state == rows.JOB_CANCELLED:
        return []
    for number, row, _ in islice(chain(ctx.view, job.id, job.row.last_execution), _RECENT):
        if row is not None and row[rows.EXECUTION_STATUS] not in TERMINAL:
            return explain_execution(ctx, execution_record(ctx.view, number, row, {}))
    return []


def _runs_with_orphans(ctx: ExplainContext, job: JobRecord) -> list[int]:
    """Returns the ids of runs that still count against the job's overlap policy because they have orphans.

    An orphan is an unfinished child whose parent has ended (state/rules/children/orphans.py). The result has at most
    one run, the oldest, of this job and of each job that it has replaced.
    """
    jobs = keys.pack_id(job.id), *predecessors.predecessors_of(ctx.view, keys.pack_id(job.id))
    return [run for one in jobs for run in islice(orphan_rows.runs(ctx.view, one), 1)]


def _has_predecessor_run(ctx: ExplainContext, job: JobRecord) -> bool:
    """Whether a job that this job replaced under the same name still has an unfinished run.

    Such a run counts against this job's overlap policy.
    """
    earlier = predecessors.of_job(ctx.view, job.profile.namespace, job.row.name, job.id)
    return any(explain_unfinished(ctx, old) for other in earlier if (old := get_job(ctx.view, other)))


def explain_state(ctx: ExplainContext, job: JobRecord) -> list[Explanation]:
    """Explains what the job's next occurrence is waiting for. Returns [] for a one-off that has already fired."""
    name = ctx.job(job.id)
    if job.row.state in _STOPPED and (retired := _retired(ctx, job, name)):
        return [retired]
    match job.row.state:
        case rows.JOB_WAITING:
            own, ahead = _waiting(ctx, job, name), explain_job_ahead(ctx, job.id, name)
            return own + ahead if reason_of(own[0]) in _NORMAL_REASONS else ahead + own
        case rows.JOB_PAUSED if dormancy.is_dormant(ctx.view, job.id):
            summary = f"{name} has been dormant since {ctx.at(job.paused_ms)}: no running worker has its schedule"
            remedy = "start the task's workers, which resumes the job; if the task was deleted, cancel the job"
            found = make_explanation("JOB_PAUSED", summary, remedy)
        case rows.JOB_PAUSED | rows.JOB_BLOCKED_PAUSED:
            record = last_pause(ctx.view, job.id, job.paused_ms)
            paused = pause_words(ctx, job.paused_ms, caller_name(record.caller) if record else "", job.pause_note)
            kind, number = ("workflow", job.workflow) if _is_paused_whole(ctx, job.workflow) else ("job", job.id)
            found = make_explanation("JOB_PAUSED", f"{name} {paused}", f"resume the {kind}", f"{kind} resume {number}")
        case rows.JOB_CANCELLED:
            summary = f"{name} was cancelled on {ctx.at(job.row.cancelled_ms)}"
            summary += ", by a caller or by a newer send with its key" if job.key else ""
            of_flow = explain_cleanups(ctx, job.row.last_execution, summary) or cancelled_with_tree(ctx, job.id, name)
            found = of_flow or make_explanation(
                "CANCELLED", summary, CANCELLED_REMEDY if job.key else "register the job again", f"audit --job {job.id}"
            )
        case rows.JOB_COMPLETED:
            found = _completed(ctx, job, name)
        case rows.JOB_AWAITING_TICKS:
            summary = f"{name} waits for the leader to compute its next tick"
            found = make_explanation(
                "AWAITING_TICKS", summary, "if this persists, check that its calendars leave any day open"
            )
        case rows.JOB_BLOCKED if (
            retirement_flags.flag_of(ctx.view, keys.pack_id(job.id)) == retirement_flags.SUPPRESSED
        ):
            summary = f"{name} is about to be replaced or pruned by an apply that has not finished"
            remedy = "repeat the apply; until then, only successes of its upstreams start it"
            found = make_explanation("UPSTREAM_UNFINISHED", summary, remedy, f"audit --job {job.id}")
        case rows.JOB_BLOCKED:
            found = unfinished_upstreams(ctx, job, current_instance_ms(ctx, job))
        case rows.JOB_UPSTREAM_FAILED:
            found = lost_upstreams(ctx, job) or failed_upstreams(ctx, job, 0, f"{name} cannot run")
        case _:
            return []
    return [found]


def _is_paused_whole(ctx: ExplainContext, workflow: int) -> bool:
    """Whether the workflow as a whole is paused: several steps are paused, and no other step is waiting to run.

    In that case, resuming a single step would not let a run finish.
    """
    states = [row.state for row in Graph(ctx.view, workflow).jobs.values()] if workflow else []
    has_waiting = any(state in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED) for state in states)
    return not has_waiting and sum(state in rows.PAUSED_STATES for state in states) > 1


def _retired(ctx: ExplainContext, job: JobRecord, name: str) -> Explanation | None:
    """Explains a job that `raftsched apply` has replaced or pruned. Returns None for any other job.

    Two sources show a retirement. The audit record says who and when, but expires. A flag that is stored with the job
    does not expire, but rows that earlier releases wrote may lack it. A cancelled job with neither also gets None, so
    that it is explained as cancelled.
    """
    packed_job, record = keys.pack_id(job.id), retirement(ctx.view, job.id)
    if schedule_records.was_removed(ctx.view, packed_job):
        summary = f"{name} starts no new run because its schedule was removed"
        return make_explanation("CANCELLED", summary, "save the schedule again", f"audit --job {job.id}")
    if record is None and (
        job.row.state == rows.JOB_CANCELLED or not retirement_flags.is_retired(ctx.view, packed_job)
    ):
        return None
    # A paused step of a replaced workflow still has runs to finish once it is resumed, so explain the pause instead.
    if job.row.state == rows.JOB_BLOCKED_PAUSED and ctx.view.get(
        ctx.view.tables.declared, declared_keys.awaited_job(packed_job)
    ):
        return None
    is_pruned = (
        record.action.endswith("prune")
        if record
        else retirement_flags.flag_of(ctx.view, packed_job) == retirement_flags.PRUNED
    )
    subject = f"its workflow {record.name if record else job.workflow}" if job.workflow else "it"
    summary = f"{name} starts no new run because {subject} was {'pruned' if is_pruned else 'replaced'}"
    if record is not None:
        caller = caller_name(record.caller)
        summary += f"{f' by a deployment of {caller}' if caller else ''} on {ctx.at(record.time.ToMilliseconds())}"
    remedy = "deploy a file or a task that defines it" if is_pruned else "its successor has the name; see the change"
    return make_explanation("CANCELLED", summary, remedy, f"audit --job {job.id}")


def _completed(ctx: ExplainContext, job: JobRecord, name: str) -> Explanation:
    remedy, command = "update the job with a schedule to restart it", f"job get {job.id}"
    if not runs_left(ctx.view, job.id, job.profile.max_runs):
        cause = f"it is limited to {counted(job.profile.max_runs, 'run')}"
    elif not registered_plan(ctx.view, job).ticks(ctx.now_ms, 1):
        cause = "its schedule has ended"
    elif runs := ctx.extra(job.id, keys.EXTRA_RUNS):
        cause = f"it reached an earlier max_runs with {counted(runs, 'run')}; a higher max_runs does not start it again"
    else:
        cause = "its schedule had no tick left at that time"
    return make_explanation("COMPLETED", f"{name} is complete because {cause}", remedy, command)


def _waiting(ctx: ExplainContext, job: JobRecord, name: str) -> list[Explanation]:
    tick_ms, paced_ms = job.row.scheduled_for_ms, ctx.extra(job.id, keys.EXTRA_PACED)
    due_ms = paced_ms or ctx.profile(job.row.profile).due_ms(job.id, tick_ms)
    if due_ms <= ctx.now_ms:
        summary = f"{name} has been due for {rough_duration(ctx.now_ms - due_ms)}, and waits to be fired"
        remedy = "add workers if this persists: jobs fire oldest first, as fast as workers take them"
        blocked = obstacles(ctx, ctx.profile(job.row.profile), f"{name} is due, and waits", job.row.payload_bytes)
        backlog = make_explanation("FIRE_BACKLOG", summary, "" if blocked else remedy, "schedule load")
        return circuits_first([*blocked, backlog, *ejections_of_profile(ctx, ctx.profile(job.row.profile))])
    delayed = f"its run of {ctx.at(tick_ms)} until {ctx.ahead(due_ms)}"
    if paced_ms and job.schedule and not job.profile.catch_up_interval_ms:
        summary = f"{name} is catching up in turn: its run of {ctx.at(tick_ms)} waits for an earlier run to end"
        return [make_explanation("CATCHING_UP", summary, "wait, or cancel the earlier run")]
    if paced_ms:
        summary = f"{name} is catching up step by step, which delays {delayed}"
        return [
            make_explanation("CATCHING_UP", summary, "wait, or shorten the job's catch-up interval", until_ms=due_ms)
        ]
    if tick_ms <= ctx.now_ms:
        return [make_explanation("JITTER", f"{name} has a jitter, which delays {delayed}", until_ms=due_ms)]
    summary = f"{name} is not due until {ctx.ahead(due_ms)}"
    if job.schedule is None:
        # Suggest a reschedule, not a trigger: a triggered one-off would run a second time at its scheduled time.
        command = f"job reschedule {job.id} --run-at now"
        return [make_explanation("NOT_DUE", summary, "reschedule the job to run it now", command, until_ms=due_ms)]
    if job.workflow and len(Graph(ctx.view, job.workflow).roots) > 1:
        remedy = "trigger its workflow to run it now, because a step that joins the roots needs a run of each"
        return [make_explanation("NOT_DUE", summary, remedy, f"workflow get {job.workflow}", until_ms=due_ms)]
    return [
        make_explanation("NOT_DUE", summary, "trigger the job to run it now", f"job trigger {job.id}", until_ms=due_ms)
    ]
