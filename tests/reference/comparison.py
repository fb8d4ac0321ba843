"""Compares the jobs and executions that the API shows with those of the model, and names the rule that a difference
breaks. Where the manual leaves an order open, the model first adopts the cluster's choice.
"""

from raftsched.client import JobSpec
from tests.reference.jobs import ENDS, Job, has_schedule, ms
from tests.reference.world import RuleBroken, Seen, Step, World

_STATES = {"PENDING": "WAITING", "FAILED": "WAITING", "SNOOZED": "WAITING", "LEASED": "RUNNING"}


def follow_order(world: World, seen: Seen) -> None:
    """Gives the model the cluster's order of the ticks that have become ready in this step."""
    skipping = {event.job_id for event in seen.events if event.type == "JOB_SKIPPED"}
    for job in world.model.present():
        if job.upstreams and job.recurs:
            # The list has the newest execution first.
            started = [one for one in reversed(seen.executions.values()) if one.job_id == job.id]
            known = {one.id for one in job.executions}
            new = [ms(one.scheduled_for) for one in started if one.id not in known]
            job.order = new[sum(not one.id for one in job.executions) :]
            if job.spec.overlap == "QUEUE" and job.id in skipping and job.id in seen.jobs:
                found = world.client.occurrences(job.id)
                job.overflow = {ms(one.scheduled_for) for one in found if one.skipped == "OVERLAP"}


def follow_time(world: World) -> None:
    """Runs the model's time-driven work.

    If the queue is full, the model fires only the due jobs that the cluster fired.
    """
    model, seen = world.model, world.seen
    may_wait = world.is_queue_full

    def stays_unfired(job: Job) -> bool:
        real = seen.jobs.get(job.id)
        return may_wait and real is not None and real.state == "SCHEDULED" and ms(real.next_run_time) == job.next_ms

    def firing_order(job: Job) -> float:
        """A child that is due together with a tick that replaces its parent may fire first, or be cancelled unfired."""
        if job.parent and job.id in seen.jobs and seen.jobs[job.id].state == "CANCELLED":
            return 0 if any(one.job_id == job.id for one in seen.executions.values()) else float("inf")
        return job.next_ms

    def cleanup_id(spec: JobSpec) -> int:
        for number, real in seen.jobs.items():
            if number not in model.jobs and real.payload.decode() == spec.payload:
                world.reached.add("cleanup")
                return number
        raise RuleBroken(21, f"the cleanup with the payload {spec.payload} has not started")

    follow_order(world, seen)
    for job in model.present():
        # A retired dependent job starts nothing more. The cluster may notify its downstreams of that before it cancels
        # the job.
        if job.id in seen.jobs and seen.jobs[job.id].state in ("UPSTREAM_FAILED", "NOT_NEEDED"):
            job.exhausted_upstreams |= {one for one in job.upstreams if one.recurs and one.upstreams and one.is_retired}
    model.propagate_all()
    model.expire()
    for one in model.overdue_waits():
        # A timeout is due work like a retry, so a full queue may defer it.
        if not (may_wait and seen.executions[one.id].waiting):
            one.state = "WAITING"
    model.advance_backfills()
    model.end_handovers(lambda one: not (may_wait and seen.executions[one.id].state == "FAILED"))
    model.propagate_all()
    while model.start_cleanups(cleanup_id) | bool(due := [job for job in model.due() if not stays_unfired(job)]):
        if due:
            model.fire(min(due, key=firing_order))
    model.propagate_all()
    for job in model.present():
        job.order, job.overflow = [], set()
    model.propagate_all()


def compare(world: World, step: Step) -> None:
    """Raises RuleBroken for the first difference.

    The model adopts the ids of new executions, and what retention removed.
    """
    model, seen = world.model, world.seen
    if step.removes_history:
        _follow_retention(world)
    for number in seen.jobs.keys() - {job.id for job in model.present()}:
        raise RuleBroken(step.rule, f"job {number} must not exist")
    for job in model.present():
        if difference := _of_executions(world, job) or _of_job(world, job):
            raise RuleBroken(_rule_of(step, job, difference), f"{job} {difference}")


def _of_job(world: World, job: Job) -> str | None:
    real, spec = world.seen.jobs.get(job.id), job.spec
    if real is None:
        return "is gone"
    # The manual leaves open which state a retiring job shows while it finishes its work.
    is_retiring = job.is_retired and not job.is_cancelled and real.state != "CANCELLED"
    pairs = {
        "state": (real.state, real.state if is_retiring else job.state),
        "namespace": (real.namespace, spec.namespace),
        "tenant": (real.tenant, spec.tenant),
        "setting fifo": (real.fifo, spec.fifo),
        "upstreams": (sorted(real.depends_on), sorted(one.id for one in job.upstreams)),
        "settings": (
            (
                real.handler,
                real.payload.decode(),
                real.labels,
                real.every,
                real.cron,
                real.start_deadline,
                real.max_runs,
            ),
            (spec.handler, spec.payload, spec.labels, spec.every, spec.cron, spec.start_deadline, spec.max_runs),
        ),
    }
    if job.backfill:
        found = world.client.get_backfill(job.backfill.id)
        left = found.total - found.fired - found.passed_over
        pairs["backfill"] = (found.state, left), (job.backfill.state, len(job.backfill.ticks_ms))
    if real.state == job.state == "SCHEDULED":
        pairs["next time"] = ms(real.next_run_time), job.next_ms
    return next((f"has the {name} {is_}, not {must}" for name, (is_, must) in pairs.items() if is_ != must), None)


def _of_executions(world: World, job: Job) -> str | None:
    known = {one.id for one in job.executions}
    real = {one.id: one for one in reversed(world.seen.executions.values()) if one.job_id == job.id}
    for new in [one for one in real.values() if one.id not in known]:
        _follow_queue(job, ms(new.scheduled_for))
        expected = next((one for one in job.executions if not one.id and one.time_ms == ms(new.scheduled_for)), None)
        if expected is None:
            return f"has started execution {new.id} for {new.scheduled_for:%T}, which it must not"
        expected.id = new.id
    for one in job.executions:
        if not one.id:
            return f"has not started its execution for {one.time_ms // 1000 % 3600} s past the hour"
        state = _STATES.get(real[one.id].state, real[one.id].state) if one.id in real else "gone"
        if one.id in real and (waiting := real[one.id].waiting):
            state = "RETURNED" if waiting.returned else "SUSPENDED"
        if state != one.state and not one.is_removed:
            return f"has execution {one.id} {state}, not {one.state}"
    return None


def _follow_queue(job: Job, time_ms: int) -> None:
    """Adopts the cluster's order of the ticks that one step put into an overlap queue, which the manual leaves open."""
    started, queued = job.executions[-1:], [one for one in job.queued if one.time_ms == time_ms]
    for one, other in zip(started, queued, strict=False):
        if not one.id and one.state == "WAITING" and 0 < one.queued_ms == other.queued_ms:
            one.time_ms, other.time_ms = other.time_ms, one.time_ms
            one.may_begin, other.may_begin = other.may_begin, one.may_begin


def _follow_retention(world: World) -> None:
    present = world.model.present()
    for job in present:
        for one in job.executions:
            is_kept = one.state not in ENDS or (one.state == "DEAD_LETTER" and not one.is_resolved)
            is_kept |= job.is_needed and one is job.executions[-1]
            one.is_removed |= bool(one.id) and not is_kept and one.id not in world.seen.executions
        job.lacks_history |= bool(job.spec.retention)
        if job.spec.retention and has_schedule(job.spec) and not any(job in one.upstreams for one in present):
            # A later downstream cannot distinguish a removed skip from a tick that ran before it existed.
            job.skipped &= _listed_skips(world, job)
        is_dead = job.state in ("UPSTREAM_FAILED", "NOT_NEEDED") and any(
            one.id not in world.seen.jobs for one in job.upstreams
        )
        is_dead |= job.state == "NOT_NEEDED" and not job.recurs
        is_over = (job.is_cancelled or job.has_fired or is_dead) and all(one.is_removed for one in job.executions)
        job.is_gone = is_over and not job.is_needed and job.id not in world.seen.jobs


def _listed_skips(world: World, job: Job) -> set[int]:
    """Returns the skipped ticks that retention has left: for a former downstream, or behind an unfinished run."""
    was_upstream = any(job in one.upstreams for one in world.model.jobs.values())
    may_have_some = job.skipped and (was_upstream or job.executions)
    found = world.client.occurrences(job.id) if may_have_some and job.id in world.seen.jobs else ()
    spans = [
        (ms(one.scheduled_for), ms(one.last_scheduled_for)) for one in found if one.skipped not in (None, "CALENDAR")
    ]
    return {at for at in job.skipped for first, last in spans if first <= at <= last}


def _rule_of(step: Step, job: Job, difference: str) -> int:
    has_started = difference.startswith("has started")
    if job.spec.namespace != step.namespace and step.targets:
        return 2
    if has_started and job in step.targets and (job.is_cancelled or step.ends):
        return 1
    if job.spec.key:
        return 14
    if job.parent or any(one.family.spawns or one.family.wait for one in job.executions):
        return 12
    if job.is_retired:
        return 7
    if has_started and job.is_paused:
        return 6
    if difference.startswith("has not started") and job.workflow and job.upstreams:
        return 5
    return step.rule
