"""Explains a job as it is now. An unfinished run comes first, then whatever stops the job, then a bad last run."""

from itertools import islice

from raftsched.api.explain.backfills import explain_backfill
from raftsched.api.explain.executions import explain_execution
from raftsched.api.explain.obstacles import missing_service, obstacles
from raftsched.api.explain.occurrences import explain_marks, explain_occurrence
from raftsched.api.explain.scene import Scene, pause_words, reason_of, say, withdraw
from raftsched.api.explain.upstreams import current_instance_ms, failed_upstreams, lost_upstreams, unfinished_upstreams
from raftsched.api.schedules.preview import registered_plan, runs_left
from raftsched.model.phrases import caller_name, counted, rough_span
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.audit import last_pause, retirement
from raftsched.state.queries.executions import execution_record
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.queries.search.executions import chain
from raftsched.state.queries.workflow_runs import Graph
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, predecessors, retirement_flags
from raftsched.v1 import job_pb2
from raftsched.v1.explain_pb2 import Explanation

# The executions among which an unfinished or failed one is looked for.
_RECENT = 200
# A healthy job is in these states between its runs.
_CALM = ("NOT_DUE", "JITTER", "COMPLETED", "UPSTREAM_UNFINISHED", "AWAITING_TICKS")
# A replaced or pruned job passes through these states.
_STOPPED = (*rows.PAUSED_STATES, rows.JOB_COMPLETED, rows.JOB_CANCELLED)


def explain_job(scene: Scene, job: JobRecord) -> list[Explanation]:
    """Never empty; may repeat itself."""
    links = islice(chain(scene.view, job.id, job.row.last_execution), _RECENT)
    recent = [execution_record(scene.view, number, row, {}) for number, row, _ in links if row is not None]
    position = OccurrencePosition(keys.MAX_MS, job.row.last_execution)
    newest = list_occurrences(scene.view, job.id, start_ms=0, position=position, limit=1).items
    last = [found for item in newest for found in explain_occurrence(scene, job, item)]
    if not last and recent:
        last = explain_execution(scene, recent[0])
    state = explain_state(scene, job)
    is_calm = not state or reason_of(state[0]) in _CALM
    if is_calm and job.waits:
        after_ms = newest[0].last_ms if newest else 0
        state = explain_marks(scene, job, registered_plan(scene.view, job), after_ms, job.row.scheduled_for_ms) + state
    found = last + state if is_calm and last and reason_of(last[0]) != "SUCCEEDED" else state + last

    unfinished = [record for record in recent if record.row.status not in TERMINAL]
    minds_overlap = job.profile.overlap != job_pb2.OVERLAP_POLICY_ALLOW or job.profile.overlap_limit
    if minds_overlap and (unfinished or _has_inherited_run(scene, job)):
        withdraw(found, "job trigger")
    if unfinished:
        under_way = explain_execution(scene, unfinished[0])
        if last and reason_of(last[0]) == "OVERLAP":
            last[0].blocking_execution_ids.append(unfinished[0].id)
        # A run that goes well is no answer while something else holds the job up.
        is_held = reason_of(under_way[0]) == "RUNNING" and (not is_calm or reason_of(found[0]) == "OVERLAP")
        found = found[:1] + under_way + found[1:] if is_held else under_way + found
    elif is_calm and job.row.state in (rows.JOB_WAITING, rows.JOB_BLOCKED):
        found += missing_service(
            scene, job.profile.queue, job.profile.handler, "its next run would wait", job.profile.namespace
        )
    dead = [one for one in recent if one.row.status == ExecutionState.DEAD_LETTER and not one.row.replayed_as]
    return found + explain_backfill(scene, job) + (explain_execution(scene, dead[0]) if dead else [])


def explain_unfinished(scene: Scene, job: JobRecord) -> list[Explanation]:
    """Explains the newest unfinished execution of a replaced or pruned job; empty if it has none."""
    if job.row.state == rows.JOB_CANCELLED:
        return []
    for number, row, _ in islice(chain(scene.view, job.id, job.row.last_execution), _RECENT):
        if row is not None and row[rows.EXECUTION_STATUS] not in TERMINAL:
            return explain_execution(scene, execution_record(scene.view, number, row, {}))
    return []


def _has_inherited_run(scene: Scene, job: JobRecord) -> bool:
    """Whether a replaced or pruned job of the same name has a run that the overlap policy counts."""
    earlier = predecessors.of_job(scene.view, job.profile.namespace, job.row.name, job.id)
    return any(explain_unfinished(scene, old) for other in earlier if (old := get_job(scene.view, other)))


def explain_state(scene: Scene, job: JobRecord) -> list[Explanation]:
    """Says what the job's next occurrence waits for; empty for a one-off that has fired."""
    name = scene.job(job.id)
    if job.row.state in _STOPPED and (retired := _retired(scene, job, name)):
        return [retired]
    match job.row.state:
        case rows.JOB_WAITING:
            return _waiting(scene, job, name)
        case rows.JOB_PAUSED | rows.JOB_BLOCKED_PAUSED:
            record = last_pause(scene.view, job.id, job.paused_ms)
            paused = pause_words(scene, job.paused_ms, caller_name(record.caller) if record else "", job.pause_note)
            kind, number = ("workflow", job.workflow) if _is_paused_whole(scene, job.workflow) else ("job", job.id)
            found = say("JOB_PAUSED", f"{name} {paused}", f"resume the {kind}", f"{kind} resume {number}")
        case rows.JOB_CANCELLED:
            summary = f"{name} was cancelled on {scene.at(job.row.cancelled_ms)}"
            found = say("CANCELLED", summary, "register the job again", f"audit --job {job.id}")
        case rows.JOB_COMPLETED:
            found = _completed(scene, job, name)
        case rows.JOB_AWAITING_TICKS:
            summary = f"{name} waits for the leader to compute its next tick"
            found = say("AWAITING_TICKS", summary, "if this lasts, check that its calendars leave any day open")
        case rows.JOB_BLOCKED if (
            retirement_flags.flag_of(scene.view, keys.pack_id(job.id)) == retirement_flags.SUPPRESSED
        ):
            summary = f"{name} is about to be replaced or pruned by an apply that has not finished"
            remedy = "repeat the apply; until then, only successes of its upstreams start it"
            found = say("UPSTREAM_UNFINISHED", summary, remedy, f"audit --job {job.id}")
        case rows.JOB_BLOCKED:
            found = unfinished_upstreams(scene, job, current_instance_ms(scene, job))
        case rows.JOB_UPSTREAM_FAILED:
            found = lost_upstreams(scene, job) or failed_upstreams(scene, job, 0, f"{name} cannot run")
        case _:
            return []
    return [found]


def _is_paused_whole(scene: Scene, workflow: int) -> bool:
    """Whether several steps are paused and no other waits. Resuming only one of them would not let a run finish."""
    states = [row.state for row in Graph(scene.view, workflow).jobs.values()] if workflow else []
    has_waiting = any(state in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED) for state in states)
    return not has_waiting and sum(state in rows.PAUSED_STATES for state in states) > 1


def _retired(scene: Scene, job: JobRecord, name: str) -> Explanation | None:
    """Explains a job that a deployment has stopped. Its mark outlives the record, but exists only from level 3 on."""
    job_key, record = keys.pack_id(job.id), retirement(scene.view, job.id)
    if record is None and (job.row.state == rows.JOB_CANCELLED or not retirement_flags.is_retired(scene.view, job_key)):
        return None
    # A paused step of a replaced workflow still finishes the runs that have reached it, once it is resumed.
    if job.row.state == rows.JOB_BLOCKED_PAUSED and scene.view.get(
        scene.view.tables.declared, declared_keys.awaited_job(job_key)
    ):
        return None
    is_pruned = (
        record.action.endswith("prune")
        if record
        else retirement_flags.flag_of(scene.view, job_key) == retirement_flags.PRUNED
    )
    subject = f"its workflow {record.name if record else job.workflow}" if job.workflow else "it"
    summary = f"{name} starts no new run because {subject} was {'pruned' if is_pruned else 'replaced'}"
    if record is not None:
        caller = caller_name(record.caller)
        summary += f"{f' by a deployment of {caller}' if caller else ''} on {scene.at(record.time.ToMilliseconds())}"
    remedy = "apply a list that holds it" if is_pruned else "its successor has the name; see the change"
    return say("CANCELLED", summary, remedy, f"audit --job {job.id}")


def _completed(scene: Scene, job: JobRecord, name: str) -> Explanation:
    remedy, command = "update the job with a schedule, which then begins anew", f"job get {job.id}"
    if not runs_left(scene.view, job.id, job.profile.max_runs):
        cause = f"it is limited to {counted(job.profile.max_runs, 'run')}"
    elif not registered_plan(scene.view, job).ticks(scene.now_ms, 1):
        cause = "its schedule has ended"
    elif runs := scene.extra(job.id, keys.EXTRA_RUNS):
        cause = f"it reached an earlier max_runs with {counted(runs, 'run')}; a higher max_runs does not start it again"
    else:
        cause = "its schedule had no tick left at that time"
    return say("COMPLETED", f"{name} is complete because {cause}", remedy, command)


def _waiting(scene: Scene, job: JobRecord, name: str) -> list[Explanation]:
    tick_ms, paced_ms = job.row.scheduled_for_ms, scene.extra(job.id, keys.EXTRA_PACED)
    due_ms = paced_ms or scene.profile(job.row.profile).due_ms(job.id, tick_ms)
    if due_ms <= scene.now_ms:
        summary = f"{name} has been due for {rough_span(scene.now_ms - due_ms)}, and waits for its turn to fire"
        remedy = "add workers if this lasts: jobs fire oldest first, as fast as workers take them"
        held = obstacles(scene, scene.profile(job.row.profile), f"{name} is due, and waits")
        return [*held, say("FIRE_BACKLOG", summary, "" if held else remedy, "schedule load")]
    delayed = f"its run of {scene.at(tick_ms)} until {scene.ahead(due_ms)}"
    if paced_ms:
        summary = f"{name} is catching up step by step, which delays {delayed}"
        return [say("CATCHING_UP", summary, "wait, or shorten the job's catch-up interval", until_ms=due_ms)]
    if tick_ms <= scene.now_ms:
        return [say("JITTER", f"{name} has a jitter, which delays {delayed}", until_ms=due_ms)]
    summary = f"{name} is not due until {scene.ahead(due_ms)}"
    if job.schedule is None:
        # A triggered one-off would run again at its time.
        command = f"job reschedule {job.id} --run-at now"
        return [say("NOT_DUE", summary, "reschedule the job to run it now", command, until_ms=due_ms)]
    if job.workflow and len(Graph(scene.view, job.workflow).roots) > 1:
        remedy = "trigger its workflow to run it now, because a step that joins the roots needs a run of each"
        return [say("NOT_DUE", summary, remedy, f"workflow get {job.workflow}", until_ms=due_ms)]
    return [say("NOT_DUE", summary, "trigger the job to run it now", f"job trigger {job.id}", until_ms=due_ms)]
