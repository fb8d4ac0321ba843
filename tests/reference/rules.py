"""The rules that a trial checks.

`comparison.py` finds violations that leave a job in a wrong state, and this module finds the rest, except for those
of rule 11 (tests/unit/state/support/remains.py).
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import takewhile

from raftsched.client import Ensured, RaftschedError
from raftsched.state.results import Leased
from tests.reference import advice, key_calls, outages, result_waits, standings, tree_calls
from tests.reference.jobs import ENDS, MINUTE_MS, ONCE, Execution, Job, has_schedule, moment, ms
from tests.reference.specs import SECRET, is_key_taken, is_tenant_full
from tests.reference.world import RuleBroken, Step, World, attempt

RULES = {
    0: "The cluster does as the manual says.",
    1: "A command that ends several jobs starts none of them.",
    2: "A call stays in its namespace, and never drops a part of its filter.",
    3: "After an apply, the cluster is as the list says, or the call is refused.",
    4: "No audit record shows a payload. Each change is in its namespace's trail. An occurrence counts once.",
    5: "A run is SUCCEEDED only if every step has succeeded. A run in which nothing more can start ends.",
    6: "UPSTREAM_FAILED can come back, so pauses, cancels and the feed reach it.",
    7: "Replacing or pruning loses no pending work and starts nothing more. The name still reaches work and history.",
    8: "Due jobs that have not fired count for fair shares, figures and commands.",
    9: "An execution gets the right payload and progress, and the results of its upstreams.",
    10: "`why` gives the true cause, and only commands that work.",
    11: "Nothing remains once everything has ended and all retention has passed.",
    12: "A spawn makes one list of children, a wait ends when it is over, and a cancel reaches the whole tree.",
    13: "Concurrency limits count running executions, and no others. A parent may borrow a descendant's place.",
    14: "A job key has at most one job that has begun and one that waits, and each send reaches the right one.",
    15: "A wait for a result ends exactly when polling would.",
    16: "A journal has each call once. A handled failure is final, and progress resets the attempts.",
    17: "An open circuit admits only probes, which a breaker spares. After an outage, all waiting work runs.",
    18: "Replays and other runs of a job wait exactly while its overlap policy has no place for them.",
    19: "An execution with `fifo` overtakes no other such execution that could start, unless it is a probe.",
    20: "An unsuccessful run counts against a recurring job until a success makes up for it, even once it is removed.",
    21: "A cancelled flow's cleanups start once, when its tree has stopped. A round begins with an empty journal.",
}
_MOST_LEASES_UNSERVED = 2

# --- checks within a step ---


def rule_for_missing(job: Job) -> int:
    """Returns the number of the rule that a command breaks if it misses this job."""
    if job.is_retired or (job.state == "COMPLETED" and job.unfinished):
        return 7
    return 6 if job.state == "UPSTREAM_FAILED" else 0


def check_outcomes(outcomes: Mapping[str, str], results: Mapping[str, Ensured]) -> None:
    """Checks rule 3: an apply reports the outcomes that the model expects."""
    for name in sorted({*outcomes, *results}):
        reported = results[name].outcome if name in results else None
        if reported != outcomes.get(name):
            raise RuleBroken(3, f"{name} is reported as {reported}, not as {outcomes.get(name)}")


def check_input(world: World, leased: Leased, taken: list[Execution]) -> None:
    """Checks rule 9: newly leased executions have the right payloads, progress and upstream results."""
    upstreams = dict(leased.upstreams)
    for one, payload in zip(taken, leased.payloads, strict=True):
        if one.state != "WAITING":
            raise RuleBroken(0, f"execution {one.id} was leased though it is {one.state}")
        if payload.decode() != one.payload:
            raise RuleBroken(
                9, f"execution {one.id} of {one.job} has the payload {payload.decode()}, not {one.payload}"
            )
        progress = leased.progress[one.id].value if one.id in leased.progress else None
        if progress != one.progress:
            raise RuleBroken(9, f"execution {one.id} of {one.job} has the progress {progress}, not {one.progress}")
        reported = {upstream.job: upstream.execution for upstream in upstreams.get(one.id, ())}
        ends = world.model.ends(one.job, one.time_ms if one.job.recurs else ONCE)
        for upstream, end in zip(one.job.upstreams, ends, strict=True):
            if end != "succeeded" or upstream in one.job.lost_results:
                continue
            # The success may belong to a predecessor of the upstream.
            source = world.model.started[
                one.job.outcome_numbers[one.time_ms if upstream.recurs else ONCE, upstream] - 1
            ]
            result = attempt(world.client.get_result, reported.get(upstream.id) or 1)
            if result != b"result of %d" % source.id and not source.job.is_deleted:
                raise RuleBroken(9, f"execution {one.id} of {one.job} cannot read the result of {upstream}: {result}")


def lanes_with_work(world: World) -> set[tuple[str, str]]:
    """Returns pairs of a namespace and a handler. A handler has a share of its own in each namespace."""
    ready = {(one.namespace, one.handler) for one in world.seen.executions.values() if one.state == "PENDING"}
    due = {(job.spec.namespace, job.spec.handler) for job in world.model.due() if not job.recurs}
    waiting = [*world.model.due(), *(one for one in world.model.executions() if one.state == "WAITING")]
    paced = {one.spec.handler for one in waiting if outages.open_circuits(world, one)}
    return {lane for lane in ready | due if lane[1] not in paced}


def check_shares(world: World, taken: list[Execution]) -> None:
    """Checks rule 8: the lane with fewer slots goes first, even if its due jobs have not fired yet.

    Between equal numbers of slots, the used time decides. The model knows only that a lane has used none.
    """
    held = Counter((one.namespace, one.handler) for one in world.seen.executions.values() if one.state == "RUNNING")
    served = Counter((one.spec.namespace, world.seen.executions[one.id].handler) for one in taken)
    world.served_lanes |= served.keys()
    # The most slots that a lane had when it got one more.
    most = max(held[lane] + count - 1 for lane, count in served.items())
    world.passed_over = {
        lane: world.passed_over.get(lane, 0) + (held[lane] < most or lane not in world.served_lanes)
        for lane in lanes_with_work(world) - served.keys()
    }
    for (namespace, handler), leases in world.passed_over.items():
        if leases > _MOST_LEASES_UNSERVED:
            raise RuleBroken(8, f"the handler {handler} of {namespace} was not served in {leases} leases")


def check_fifo(world: World, taken: list[Execution]) -> None:
    """Checks rule 19. The order is that of the ids, which executions get when their jobs fire."""
    ready = [one for one in world.model.executions() if one.state == "WAITING" and one not in taken]
    for older in ready:
        spec = older.spec
        is_ready = spec.fifo and world.seen.executions[older.id].state == "PENDING"
        is_ready = is_ready and (older.deadline_ms is None or older.deadline_ms > world.model.now_ms)
        if is_ready and not (spec.concurrency_key or outages.open_circuits(world, older)):
            for one in [one for one in taken if not outages.open_circuits(world, one)]:
                is_rival = one.spec.fifo and (one.spec.namespace, one.spec.tenant) == (spec.namespace, spec.tenant)
                if is_rival and one.id > older.id and not is_tenant_full(spec, world.model.running(besides=older)):
                    raise RuleBroken(19, f"execution {one.id} has overtaken execution {older.id}")


def check_limits(world: World, taken: list[Execution], asked: int) -> None:
    """Checks rule 13 after a lease: it has exceeded no limit, and has left out only what a limit forbids."""
    executions = world.model.executions()

    def is_blocked(one: Execution) -> bool:
        others = world.model.running(besides=one)
        return is_key_taken(one.spec, others) or is_tenant_full(one.spec, others)

    def may_borrow(one: Execution) -> bool:
        """Whether a descendant runs under each of its full limits."""
        others = world.model.running(besides=one)
        own = [other.spec for other in executions if other.state == "RUNNING" and one in other.job.ancestors]
        has_key = not is_key_taken(one.spec, others)
        return has_key and (any(spec.tenant for spec in own) or not is_tenant_full(one.spec, others))

    def is_behind_throttled(one: Execution) -> bool:
        """Whether its concurrency key is kept for an older execution, which a limit throttles."""
        older = [it for it in executions if it.state == "WAITING" and it.id < one.id]
        ahead = [it for it in older if is_key_taken(one.spec, [it.spec])]
        return any(map(is_blocked, ahead))

    for one in filter(is_blocked, taken):
        if not may_borrow(one):
            raise RuleBroken(13, f"execution {one.id} was leased beyond a limit")
    for one in executions if len(taken) < asked else ():
        is_ready = one.state == "WAITING" and world.seen.executions[one.id].state == "PENDING"
        is_ready = is_ready and not (outages.open_circuits(world, one) or is_behind_throttled(one))
        if is_ready and not is_blocked(one) and (one.deadline_ms is None or one.deadline_ms > world.model.now_ms):
            raise RuleBroken(13, f"execution {one.id} was not leased, though no limit is reached")


# --- checks after a step ---


def ending_starts_nothing(world: World, step: Step) -> Iterator[str]:
    """Reports new executions of ended jobs, other than the replays of retired ones.

    A worker could lease one unless the entry that creates it also cancels it.
    """
    ended = {job.id for job in step.targets if (job.is_cancelled or job.is_gone) and (step.ends or job.is_retired)}
    replays = {
        one.id
        for one in world.seen.executions.values()
        if one.cause == "REPLAY" and world.model.jobs[one.job_id].is_retired
    }
    cancelled = {(one.index, one.execution_id) for one in world.seen.events if one.type == "EXECUTION_CANCELLED"}
    for event in world.seen.events:
        is_new = event.type == "EXECUTION_PENDING" and event.execution_id not in world.before.executions
        is_new = is_new and event.execution_id not in replays
        if is_new and event.job_id in ended and (event.index, event.execution_id) not in cancelled:
            yield f"{world.model.jobs[event.job_id]} has started execution {event.execution_id}"


def other_namespace_is_untouched(world: World, step: Step) -> Iterator[str]:
    for event in world.seen.events if step.targets else ():
        is_deed = event.type in ("JOB_CREATED", "JOB_UPDATED", "JOB_PAUSED", "JOB_RESUMED", "JOB_DELETED")
        if is_deed and event.namespace != step.namespace:
            yield f"the call has caused {event.type} for job {event.job_id} in {event.namespace}"


def names_resolve_to_current_jobs(world: World, step: Step) -> Iterator[str]:
    for (namespace, name), ids in world.model.ids_by_name.items() if step.rule == 3 else ():
        jobs, client = world.model.named((namespace, name)), world.clients[namespace]
        if namespace == step.namespace and any(not job.is_gone and not job.is_retired for job in jobs):
            found = attempt(client.get_workflow if jobs[0].workflow else client.get, name)
            if isinstance(found, RaftschedError) or found.id != ids[-1]:
                yield f"the name {name} does not lead to {ids[-1]}"
    for job in step.targets:
        key = job.spec.namespace, job.spec.name
        if job.spec.name and world.model.named_steps(key)[-1:] == [job] and not job.is_gone:
            found = attempt(world.clients[key[0]].get, key[1])
            if isinstance(found, RaftschedError) or found.id != job.id:
                yield f"the name {key[1]} does not lead to {job}"


def records_are_true(world: World, step: Step) -> Iterator[str]:
    records = [*takewhile(lambda one: one.id > world.newest_record, world.client.audit(page_size=4))]
    known, world.newest_record = world.newest_record, max((one.id for one in records), default=world.newest_record)
    for record in records:
        if SECRET in repr(record.changes):
            yield f"the record of {record.action} shows a payload: {record.changes}"
        if record.namespace != step.namespace:
            yield f"the record of {record.action} is in the namespace {record.namespace!r}"
    if step.is_audited:
        newest = next(world.client.audit(namespace=step.namespace, page_size=1), None)
        if newest is None or newest.id <= known:
            yield f"the trail of {step.namespace} lacks the change"


def occurrences_count_once(world: World, _step: Step) -> Iterator[str]:
    counted: Counter[tuple[str, str]] = Counter()
    for (namespace, outcome, _), series in world.node.machine.job_metrics.occurrences.read(world.node.now_ms).items():
        counted[namespace, outcome] += sum(series.buckets)
    for event in world.seen.events:
        # The manual leaves open whether a downstream that ends with its upstream still records that upstream's outcome.
        job = world.model.jobs.get(event.job_id)
        if event.type == "JOB_SKIPPED" and job.upstreams and (job.is_retired or job.is_cancelled):
            world.model.counts[event.namespace, "skipped"] = counted[event.namespace, "skipped"]
    if counted != world.model.counts:
        more, fewer = counted - world.model.counts, world.model.counts - counted
        yield f"the metrics count too many of {dict(more)}, and too few of {dict(fewer)}"
    world.model.counts = counted


def occurrences_are_listed(world: World, step: Step) -> Iterator[str]:
    """Compares the list of one changed job's occurrences with the model: those that ran, wait or were skipped."""
    for job in _one_with_history(world, step):
        found = [*world.client.occurrences(job.id)]
        ranges = [one for one in found if one.skipped and one.skipped != "CALENDAR"]
        ran = {ms(one.scheduled_for): one.execution.id for one in found if one.execution}
        expected = {one.time_ms: one.id for one in job.executions if one.time_ms in ran or not _may_show_as_skip(one)}
        skipped = {
            at for at in job.skipped for one in ranges if one.scheduled_for <= moment(at) <= one.last_scheduled_for
        }
        pairs = {
            "executions": (ran, expected),
            "queued ticks": (
                {ms(one.scheduled_for) for one in found if one.queued},
                {one.time_ms for one in job.queued},
            ),
            "skips": (skipped - ran.keys(), job.skipped - ran.keys()),
        }
        yield from (f"{job} lists the {name} {is_}, not {must}" for name, (is_, must) in pairs.items() if is_ != must)


def past_ticks_are_explained(world: World, step: Step) -> Iterator[str]:
    """Asks `why` about one of the last minutes of a changed job."""
    for job in _one_with_history(world, step):
        tick_ms = (world.node.now_ms // MINUTE_MS - step.rng.randrange(4)) * MINUTE_MS
        response = world.client.explain(job.id, when=moment(tick_ms))
        found = [response, *response.also]
        reasons, named = {one.reason for one in found}, {one.execution_id for one in found}
        ran = [one for one in job.executions if 0 <= one.time_ms - tick_ms < MINUTE_MS]
        is_closed = tick_ms in world.model.closed[job.spec.namespace]
        is_pending = job.is_backfilling and tick_ms in job.backfill.ticks_ms
        errors = {
            "omits its execution": not all(map(_may_show_as_skip, ran)) and named.isdisjoint(one.id for one in ran),
            "omits its skip": tick_ms in job.skipped and "NO_RECORD" in reasons,
            "omits its backfill": is_pending and not any("backfill" in one.summary.lower() for one in found),
            "blames the calendar": "CALENDAR_EXCLUDED" in reasons and not is_closed,
        }
        for error in filter(errors.get, errors):
            yield f"`why {job.id}` for {moment(tick_ms):%T} {error}: {[one.summary for one in found]}"


def _one_with_history(world: World, step: Step) -> list[Job]:
    """Draws at most one of the scheduled jobs that the step has changed, and whose history retention leaves whole."""
    touched = {event.job_id for event in world.seen.events} | {job.id for job in step.targets}
    jobs = [
        job
        for job in world.model.present()
        if job.id in touched and has_schedule(job.spec) and not (job.spec.retention or job.lacks_history)
    ]
    return step.rng.sample(jobs, min(len(jobs), 1))


def _may_show_as_skip(one: Execution) -> bool:
    """Whether it never started, and may have missed its start deadline or was the backfill of a skipped tick."""
    is_still_skipped = one.is_backfilled and not one.attempts and one.time_ms in one.job.skipped
    return one.state == "CANCELLED" and (one.deadline_ms is not None or is_still_skipped)


def run_states_match_their_steps(world: World, step: Step) -> Iterator[str]:
    model = world.model
    touched = {model.jobs[one.job_id].workflow for one in world.seen.events if one.job_id in model.jobs}
    for workflow in sorted(
        {job.workflow for job in model.present() if step.removes_history or job.workflow in touched}
    ):
        steps = model.steps(workflow) if workflow else []
        for run in world.client.workflow_runs(workflow) if steps else ():
            time_ms = ms(run.scheduled_for)
            ends = {job: _end_in_run(job, time_ms) for job in steps}
            said = f"the run of workflow {workflow} for {run.scheduled_for:%T} is {run.state}"
            needed = {end for job, end in ends.items() if not (job.is_error_step and end is None)}
            if run.state == "SUCCEEDED" and needed != {"SUCCEEDED"}:
                yield f"{said}, but its steps ended as: {ends}"
            is_open = any(end not in (None, *ENDS) or _may_start(job, time_ms) for job, end in ends.items())
            if run.state in ("RUNNING", "WAITING", "PAUSED") and not is_open:
                yield f"{said}, but nothing more can start in it: {ends}"


def _end_in_run(job: Job, time_ms: int) -> str | None:
    found = [one for one in [*job.executions, *job.queued] if one.time_ms == time_ms or not job.recurs]
    return found[-1].state if found else None


def _may_start(job: Job, time_ms: int) -> bool:
    """Whether the step waits for its time, a backfill or a resume."""
    if job.is_cancelled or job.has_fired:
        return False
    if job.is_backfilling and time_ms in job.backfill.ticks_ms:
        return True
    if job.upstreams:
        return job.is_paused and job.decided.get(time_ms if job.recurs else ONCE) != "started"
    return job.next_ms is not None and (not job.recurs or job.next_ms <= time_ms)


def feed_shows_state_changes(world: World, _step: Step) -> Iterator[str]:
    reported = {event.job_id for event in world.seen.events}
    for number, job in world.seen.jobs.items():
        before = world.before.jobs.get(number)
        if before and before.state != job.state and number not in reported:
            yield f"the feed has no event for job {number}, which went from {before.state} to {job.state}"


def names_reach_history(world: World, step: Step) -> Iterator[str]:
    model = world.model
    for key, ids in model.ids_by_name.items() if step.rule == 3 else ():
        jobs, client = model.named(key), world.clients[key[0]]
        if jobs and not jobs[0].workflow and not jobs[0].is_gone and jobs[0] in step.targets:
            for call in (client.explain, lambda name, client=client: [*client.executions(name)]):
                if isinstance(error := attempt(call, key[1]), RaftschedError):
                    yield f"the name {key[1]} no longer finds {jobs[0]}: {error}"
            earlier = {record.id for number in ids[-2:-1] for record in client.audit(number)}
            if earlier and not earlier <= {record.id for record in client.audit(key[1])}:
                yield f"the trail of the name {key[1]} lacks records of job {ids[-2]}"


def overlap_defers_executions(world: World, _step: Step) -> Iterator[str]:
    for one in world.model.executions():
        is_new = one.state == "WAITING" and not (one.attempts or one.job.spec.key)
        if is_new and (world.seen.executions[one.id].state == "SNOOZED") != one.is_deferred:
            yield f"execution {one.id} of {one.job} is {'ready too early' if one.is_deferred else 'still deferred'}"


def backlog_counts(world: World, _step: Step) -> Iterator[str]:
    ready = sum(one.state == "PENDING" for one in world.seen.executions.values())
    if due := len(world.model.due()):
        queue = world.client.get_queue("default")
        if queue.ready < ready + due:
            yield f"the queue shows {queue.ready}, but {ready} executions are ready and {due} jobs are due"


Check = Callable[[World, Step], Iterator[str]]
# Each check with its rule number. The FIRST checks read only events, so they run before the comparison, which may fail.
FIRST: dict[Check, int] = {ending_starts_nothing: 1, other_namespace_is_untouched: 2}
THEN: dict[Check, int] = {
    names_resolve_to_current_jobs: 3,
    records_are_true: 4,
    occurrences_count_once: 4,
    occurrences_are_listed: 4,
    run_states_match_their_steps: 5,
    feed_shows_state_changes: 6,
    names_reach_history: 7,
    backlog_counts: 8,
    advice.why_is_true_and_useful: 10,
    past_ticks_are_explained: 10,
    tree_calls.trees_are_shown: 12,
    key_calls.keys_are_shown: 14,
    result_waits.waits_end_as_polls_do: 15,
    tree_calls.journals_are_shown: 16,
    outages.limits_allow_circuits: 17,
    overlap_defers_executions: 18,
    standings.failures_count_until_a_success: 20,
}
