"""Finds what keeps ready executions from a worker: a pause, missing workers, limits, keys and priorities."""

from collections.abc import Iterator
from functools import cache
from itertools import islice
from typing import Any

from raftsched.api.explain.scene import MOST_BLOCKING, Scene, named, pause_words, say
from raftsched.model import suspicion
from raftsched.model.handler_sets import Lack, lack_of, lack_words
from raftsched.model.phrases import counted
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Profile
from raftsched.state.queries.executions import ExecutionRecord, get_execution
from raftsched.state.scheduler.limits import handler_slot, key_slot, queue_slot, slots_of, tenant_slot
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.queues import lane_keys
from raftsched.store.queues.ready_rows import mixed_ranges
from raftsched.v1.explain_pb2 import Explanation

# Bounds on one search.
_MOST_LANES = 200
_MOST_MIXED_RANGES = 10
_MOST_MIXED_LANES = 50_000
_MOST_BLOCKS = 10_000
_REMEDIES = {
    Lack.WORKER: ("NO_WORKER", "start a worker for this queue, or correct the job's queue"),
    Lack.NAMESPACE: ("NO_WORKER", "start a worker with such a token"),
    Lack.HANDLER: ("NO_HANDLER", "start a worker with this handler, or correct the job's handler"),
}


def why_ready_waits(scene: Scene, row: rows.ExecutionRow, subject: str) -> list[Explanation]:
    """All obstacles of a PENDING execution, the most lasting first; never empty. `subject` begins each sentence."""
    profile = scene.profile(row.profile)
    found = obstacles(scene, profile, subject)
    if suspicion.is_suspect(row.suspicion):
        company = "nothing else" if row.suspicion == suspicion.ALONE else "few other such executions"
        summary = f"{subject} for a worker that runs {company}, because {row.lost_leases} workers died holding it"
        found.append(say("SUSPECTED", summary, "start another worker, and check the handler for crashes"))
    return found or [_turn(scene, profile, subject)]


def obstacles(scene: Scene, profile: Profile, subject: str) -> list[Explanation]:
    """The obstacles of all due work with these settings, whether it has fired or not."""
    settings = profile.message
    return [
        *missing_service(scene, settings.queue, settings.handler, subject, settings.namespace),
        *_full_limits(scene, profile, subject),
    ]


def missing_service(scene: Scene, queue: str, handler: str, subject: str, namespace: str = "") -> Iterator[Explanation]:
    """The obstacles that last until somebody acts. An empty `handler` or `namespace` stands for any."""
    queues, because = scene.machine.queues, f"{subject} because"
    if (pause := queues.pauses.get(queue)) is not None:
        paused = pause_words(scene, pause.paused_ms, pause.paused_by, pause.note)
        yield say(
            "QUEUE_PAUSED", f"{because} the queue {queue} {paused}", "resume the queue", named("queue resume", queue)
        )
    sessions, show = queues.worker_groups.sessions_of(queue, handler, namespace), named("queue workers", queue)
    if lack := lack_of(scene.machine.worker_groups_of(queue), handler, namespace):
        summary = f"{because} {lack_words(lack, queue, handler, namespace)}"
        reason, remedy = _REMEDIES[lack]
        yield say(reason, summary, remedy, "queue list" if lack is Lack.WORKER else show)
    elif all(row is None or row.draining for row in map(scene.machine.sessions.get, sessions)):
        yield say("WORKERS_DRAINING", f"{because} all its workers are shutting down", "start a new worker", show)


def obstacle_kinds(scene: Scene, profile: Profile) -> tuple[bool, ...]:
    """A cheap summary of what holds a lane back; all false if nothing does."""
    limits, settings = scene.machine.queues.limits, profile.message
    return (
        lack_of(scene.machine.worker_groups_of(settings.queue), settings.handler, settings.namespace) is not None,
        _is_key_taken(scene, profile),
        *(limits.room(slot, scene.now_ms) == 0 for _, _, slot in _scopes(profile)),
    )


def lane_heads(scene: Scene, queue: int, suspected: int = 0) -> Iterator[ExecutionRecord]:
    """The first execution of each of a queue's first lanes, highest priority first. `suspected` is their suspicion."""
    prefix = keys.pack_small_id(queue)
    found = [
        *_first_in_ranges(scene.view, prefix, suspected),
        *(() if suspected else _in_mixed_ranges(scene.view, prefix)),
    ]
    heads = {lane: execution for execution, lane in sorted(found, reverse=True)}
    # Memory knows the lanes of later mixed ranges too, but may be ahead of the view.
    for execution, lane in () if suspected else scene.machine.mixed_heads(prefix, _MOST_MIXED_LANES):
        heads[lane] = min(execution, heads.get(lane, execution))
    for lane in sorted(heads)[:_MOST_LANES]:
        record = get_execution(scene.view, heads[lane])
        if record is not None and record.row.status == ExecutionState.PENDING:
            yield record


def _first_in_ranges(view: View, queue: bytes, suspected: int) -> Iterator[tuple[int, bytes]]:
    head = bytes((suspected,)) if suspected else b""
    cursor = view.cursor(view.tables.suspects if suspected else view.tables.ready)
    start = prefix = head + queue
    for _ in range(_MOST_LANES):
        if not cursor.set_range(start) or not (key := cursor.key()).startswith(prefix):
            return
        yield keys.unpack_id(key[lane_keys.RANGE_FIRST]), key[len(head) : -keys.ID_BYTES]
        start = key[: -keys.ID_BYTES] + keys.LAST_ID


def _in_mixed_ranges(view: View, queue: bytes) -> Iterator[tuple[int, bytes]]:
    """The executions and lanes of the oldest mixed range of each of the highest priorities."""
    cursor, start = view.cursor(view.tables.mixed_runs), queue
    for _ in range(_MOST_MIXED_RANGES):
        mixed = next(mixed_ranges(cursor, start), None)
        if mixed is None or not mixed.priority.startswith(queue):
            return
        yield from mixed.ready
        start = mixed.priority + keys.LAST_ID


def _scopes(profile: Profile) -> tuple[tuple[str, str, int], ...]:
    return (
        ("queue", profile.message.queue, queue_slot(profile.queue)),
        ("tenant", profile.message.tenant, tenant_slot(profile.tenant)),
        ("handler", profile.message.handler, handler_slot(profile.handler)),
    )


def _is_key_taken(scene: Scene, profile: Profile) -> bool:
    key, limits = profile.concurrency_key, scene.machine.queues.limits
    return bool(key) and not limits.key_capacity(key, profile.message.concurrency_limit)


def _full_limits(scene: Scene, profile: Profile, subject: str) -> Iterator[Explanation]:
    limits, settings = scene.machine.queues.limits, profile.message
    for scope, name, slot in _scopes(profile):
        row, leased = limits.find(slot), limits.leased(slot)
        if row is not None and 0 < row.concurrency <= leased:
            holders, blocking = _holders(scene, slot)
            summary = f"{subject} because the limit of the {scope} {name} is full: {leased:,} of {row.concurrency:,}"
            remedy = "wait for one of these runs to end, or raise the limit"
            yield say("LIMIT_FULL", summary + holders, remedy, "limit list", **blocking)
        elif row is not None and limits.room(slot, scene.now_ms) == 0:
            summary = f"{subject} because the {scope} {name} is limited to a rate of {row.rate / 1000:,.10g} a second"
            yield say("RATE_LIMITED", summary, "wait for its turn, or raise the rate", "limit list")
    if _is_key_taken(scene, profile):
        slot = key_slot(profile.concurrency_key)
        holders, blocking = _holders(scene, slot)
        yield say(
            "CONCURRENCY_KEY_TAKEN",
            f"{subject} because the concurrency key {settings.concurrency_key} is taken:"
            f" {limits.leased(slot):,} of {settings.concurrency_limit:,}{holders}",
            "wait for a holder to end, or cancel it",
            f"why --execution {blocking['blocking_execution_ids'][0]}" if blocking else "",
            **blocking,
        )


def _holders(scene: Scene, slot: int) -> tuple[str, dict[str, Any]]:
    """Some of the executions that are leased under a limit: as the end of a sentence, and as fields."""
    held = dict(islice(_leased_under(scene, slot), MOST_BLOCKING))
    if not held:
        return "", {}
    jobs = list(dict.fromkeys(held.values()))
    names = scene.jobs(jobs, are_all=len(held) < MOST_BLOCKING)
    return f", held by {names}", {"blocking_execution_ids": list(held), "blocking_job_ids": jobs}


def _leased_under(scene: Scene, slot: int) -> Iterator[tuple[int, int]]:
    """Yields the ids of an execution and its job."""
    counts = cache(lambda profile: slot in slots_of(scene.profile(profile)))
    for _, value in islice(scene.view.cursor(scene.view.tables.leases), _MOST_BLOCKS):
        block = rows.LeaseRow.unpack(value)
        if any(map(counts, block.profiles)):
            for execution_key, execution_row in ExecutionReader(scene.view).get_many(
                id_columns.split_ids(block.executions)
            ):
                if counts(rows.number_at(execution_row, rows.EXECUTION_PROFILE)):
                    yield keys.unpack_id(execution_key), rows.number_at(execution_row, rows.EXECUTION_JOB)


def _turn(scene: Scene, profile: Profile, subject: str) -> Explanation:
    """Higher priorities count only where they can be leased, and by the same workers."""
    settings, ahead, heads = profile.message, 0, []
    worker_groups = [
        one for one in scene.machine.worker_groups_of(settings.queue) if one.takes(settings.handler, settings.namespace)
    ]
    for head in lane_heads(scene, profile.queue):
        other = scene.profile(head.row.profile)
        if other.message.priority <= settings.priority:
            break
        if not any(obstacle_kinds(scene, other)) and not lack_of(
            worker_groups, other.message.handler, other.message.namespace
        ):
            ahead += scene.machine.ready_in(other.lane)
            heads.append(head.id)
    show, stats = named("queue get", settings.queue), scene.queue(settings.queue)
    if ahead:
        has_unfired = stats.ready > scene.machine.queues.stats(settings.queue, scene.now_ms).ready
        amount = ("at least " if has_unfired or len(heads) == _MOST_LANES else "") + counted(ahead, "execution")
        summary = f"{subject} behind {amount} of higher priority in the queue {settings.queue}"
        remedy = "add workers, or wait: lower priorities get one lease in ten"
        return say("HIGHER_PRIORITY_FIRST", summary, remedy, show, blocking_execution_ids=heads[:MOST_BLOCKING])
    summary = (
        f"{subject} for a free worker: the queue {settings.queue} has {counted(stats.workers, 'worker')},"
        f" with {stats.running:,} running and {stats.ready:,} ready"
    )
    return say("WORKERS_BUSY", summary, "wait, add workers, or raise their concurrency", show)
