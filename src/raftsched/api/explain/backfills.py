"""Explains the wait of a backfill, by the rules of state/rules/firing/backfill_steps.py."""

from itertools import islice

from raftsched.api.explain.scene import MOST_BLOCKING, Scene, say
from raftsched.model.transitions import TERMINAL
from raftsched.state.queries.backfills import next_pending_ms, running_backfill
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.search.executions import chain
from raftsched.store import keys, rows
from raftsched.store.jobs import predecessors, retirement_flags
from raftsched.v1 import job_pb2
from raftsched.v1.explain_pb2 import Explanation

# The executions of a job among which unfinished ones are looked for.
_RECENT = 200


def explain_backfill(scene: Scene, job: JobRecord, start_ms: int = 0, end_ms: int = keys.MAX_MS) -> list[Explanation]:
    """The first run in this time that a backfill still owes."""
    backfill = running_backfill(scene.view, job.id) if job.row.state != rows.JOB_CANCELLED else None
    if backfill is None or (tick_ms := next_pending_ms(scene.view, backfill.id, start_ms)) is None or tick_ms >= end_ms:
        return []
    summary = f"backfill {backfill.id} of {scene.job(job.id)} has yet to start the run of {scene.at(tick_ms)}"
    present = [
        key
        for key in predecessors.successors_of(scene.view, keys.pack_id(job.id))
        if not retirement_flags.is_retired(scene.view, key)
    ]
    heirs = _jobs(scene, present)
    if paused := next((heir.id for heir in heirs if heir.row.state in rows.PAUSED_STATES), 0):
        summary += f", and stands still while its successor, {scene.job(paused)}, is paused"
        return [say("JOB_PAUSED", summary, "resume the successor", f"job resume {paused}")]
    if paused_ms := scene.extra(job.id, keys.EXTRA_COMPLETED_PAUSE):
        summary += f", and stands still since the pause of {scene.at(paused_ms)}"
        return [
            say("JOB_PAUSED", summary, "resume the job, and any paused workflow or successor", f"job resume {job.id}")
        ]
    others = {run: of for holder in (job, *heirs) for run, of in _in_the_way(scene, holder).items() if of != job.id}
    if others and job.row.state != rows.JOB_PAUSED:
        runs, jobs = sorted(others)[:MOST_BLOCKING], sorted({*others.values()})[:MOST_BLOCKING]
        summary += f", and waits for a run of {scene.jobs(jobs)}, since an overlap policy counts all holders of a name"
        remedy, command = "wait, or cancel the unfinished run", f"why --execution {runs[0]}"
        return [say("OVERLAP", summary, remedy, command, blocking_execution_ids=runs, blocking_job_ids=jobs)]
    remedy = "a backfill runs its times in order, as the overlap policy allows, and waits during a pause"
    return [say("CATCHING_UP", summary, remedy, f"backfill get {backfill.id}")]


def _in_the_way(scene: Scene, holder: JobRecord) -> dict[int, int]:
    """The unfinished executions that leave no room under the holder's overlap policy, each with its job."""
    room = holder.profile.overlap_limit if holder.profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW else 1
    counted = [holder, *_jobs(scene, predecessors.predecessors_of(scene.view, keys.pack_id(holder.id)))] if room else []
    found = {
        number: job.id
        for job in counted
        for number, row, _ in islice(chain(scene.view, job.id, job.row.last_execution), _RECENT)
        if row is not None and row[rows.EXECUTION_STATUS] not in TERMINAL
    }
    return found if len(found) >= room else {}


def _jobs(scene: Scene, job_keys: list[bytes]) -> list[JobRecord]:
    return [job for job_key in job_keys if (job := get_job(scene.view, keys.unpack_id(job_key)))]
