"""Finds out why a ready execution has not been leased, for `raftsched why`.

The possible *obstacles* are a paused queue, missing workers, a concurrency or rate limit, and a concurrency key in use.
A concurrency key limits how many executions of the jobs with that key run at once. An execution without an obstacle
waits behind work of higher priority, or for a free worker.

The glossary defines *lane* and *profile*.
"""

from collections.abc import Iterator
from functools import cache
from itertools import islice
from typing import Any

from raftsched.api.explain.circuits import explain_circuit, strictest_circuit
from raftsched.api.explain.context import MAX_BLOCKING, ExplainContext, command_with_name, make_explanation, pause_words
from raftsched.model import suspicion
from raftsched.model.handler_sets import (
    UnservedReason,
    describe_unserved,
    namespace_remedy,
    unserved_reason,
    worker_options,
)
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.phrases import counted
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Profile
from raftsched.state.queries.executions import ExecutionRecord, get_execution
from raftsched.state.scheduler.limits import handler_slot, key_slot, queue_slot, slots_of, tenant_slot
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import key_holders
from raftsched.v1.explain_pb2 import Explanation

# Limits on how much one search reads.
_MAX_LANES = 200
_MAX_BLOCKS = 10_000
# The reasons that are not listed concern the namespace.
_REMEDIES = {
    UnservedReason.WORKER: ("NO_WORKER", "start a worker with `{}`, or correct the job's queue"),
    UnservedReason.HANDLER: ("NO_HANDLER", "start a worker with this handler, or correct the job's handler"),
    UnservedReason.LARGE_PAYLOAD: ("NO_WORKER", "start a worker with this handler that accepts large payloads"),
}


def why_ready_waits(ctx: ExplainContext, row: rows.ExecutionRow, subject: str) -> list[Explanation]:
    """Returns one or more reasons why a PENDING execution is waiting. Those that need an operator come first.

    `subject` starts each summary, as in "execution 7 of job 3 waits".
    """
    profile = ctx.profile(row.profile)
    found = _own_obstacles(ctx, row, subject)
    return found or _behind_in_key(ctx, profile, subject) or [_explain_ordinary_wait(ctx, profile, subject)]


def _own_obstacles(ctx: ExplainContext, row: rows.ExecutionRow, subject: str) -> list[Explanation]:
    found = obstacles(ctx, ctx.profile(row.profile), subject, row.payload_bytes)
    if suspicion.is_suspect(row.suspicion):
        company = "nothing else" if row.suspicion == suspicion.ALONE else "few other such executions"
        summary = f"{subject} for a worker that runs {company}, because {row.lost_leases} workers died holding it"
        found.append(make_explanation("SUSPECTED", summary, "start another worker, and check the handler for crashes"))
    return found


def _behind_in_key(ctx: ExplainContext, profile: Profile, subject: str) -> list[Explanation]:
    """Explains an execution without obstacles whose free concurrency key is kept for an older one."""
    first = ctx.machine.first_of_key(profile.message.priority, profile.concurrency_key)
    if not first or (record := get_execution(ctx.view, first)) is None:
        return []
    key = profile.message.concurrency_key
    behind = f"{subject} for the concurrency key {key} behind execution {first}, which waits"
    older = ctx.profile(record.row.profile)
    if found := _own_obstacles(ctx, record.row, behind):
        return found
    needs_other_workers = (older.queue, older.handler) != (profile.queue, profile.handler)
    places = ctx.machine.queues.limits.key_capacity(profile.concurrency_key, profile.message.concurrency_limit)
    return [_explain_ordinary_wait(ctx, older, behind)] if needs_other_workers and places == 1 else []


def obstacles(ctx: ExplainContext, profile: Profile, subject: str, payload_bytes: int = 0) -> list[Explanation]:
    """Returns the obstacles that apply to all due work with this profile, whether or not it has fired yet."""
    settings = profile.message
    return [
        *lasting_obstacles(
            ctx, settings.queue, settings.handler, subject, settings.namespace, payload_bytes=payload_bytes
        ),
        *explain_circuit(ctx, profile, subject),
        *_full_limits(ctx, profile, subject),
    ]


def lasting_obstacles(
    ctx: ExplainContext, queue: str, handler: str, subject: str, namespace: str = "", *, payload_bytes: int = 0
) -> Iterator[Explanation]:
    """Yields the obstacles that need an operator: a paused queue, no suitable worker, or only draining workers.

    An empty `handler` or `namespace` matches any.
    """
    queues, because = ctx.machine.queues, f"{subject} because"
    if (pause := queues.pauses.get(queue)) is not None:
        paused = pause_words(ctx, pause.paused_ms, pause.paused_by, pause.note)
        yield make_explanation(
            "QUEUE_PAUSED",
            f"{because} the queue {queue} {paused}",
            "resume the queue",
            command_with_name("queue resume", queue),
        )
    sessions, show = (
        queues.worker_groups.sessions_of(queue, handler, namespace),
        command_with_name("queue workers", queue),
    )
    is_large = payload_bytes > SMALL_PAYLOAD_MAX_BYTES
    if lack := unserved_reason(ctx.machine.worker_groups_of(queue), handler, namespace, is_large=is_large):
        summary = f"{because} {describe_unserved(lack, queue, handler, namespace)}"
        reason, remedy = _REMEDIES.get(lack) or ("NO_WORKER", namespace_remedy(namespace))
        if lack is UnservedReason.WORKER:
            options = worker_options(queue, [namespace] if namespace else ctx.machine.ready_namespaces(ctx.view, queue))
            remedy = remedy.format(options)
        yield make_explanation(reason, summary, remedy, "queue list" if lack is UnservedReason.WORKER else show)
    elif all(row is None or row.draining for row in map(ctx.machine.sessions.get, sessions)):
        yield make_explanation(
            "WORKERS_DRAINING", f"{because} all its workers are shutting down", "start a new worker", show
        )


def obstacle_kinds(ctx: ExplainContext, profile: Profile) -> tuple[bool, ...]:
    """Returns which obstacles the profile's executions have, without building explanations.

    The flags say that no worker can run them, that their concurrency key is in use, and that the limit of their queue,
    of their tenant and of their handler has no capacity, and that failures slow them. A paused queue and draining
    workers have no flag.
    """
    limits, settings = ctx.machine.queues.limits, profile.message
    return (
        unserved_reason(ctx.machine.worker_groups_of(settings.queue), settings.handler, settings.namespace) is not None,
        _is_key_taken(ctx, profile) or _lacks_key_token(ctx, profile),
        *(limits.configured_capacity(slot, ctx.now_ms) == 0 for _, _, slot in _scopes(profile)),
        strictest_circuit(ctx, profile) is not None,
    )


def lane_heads(ctx: ExplainContext, queue: int, suspected: int = 0) -> Iterator[ExecutionRecord]:
    """Yields the oldest execution of each lane of a queue, highest priority first, for up to _MAX_LANES lanes.

    Suspects, the executions that may have crashed their workers, are queued separately by how strictly they are
    isolated. `suspected` selects one of those degrees, or is 0 for ordinary executions.
    """
    name = ctx.view.get(ctx.view.tables.interned, keys.interned_text(keys.QUEUE, queue)) or b""
    found = ctx.machine.lane_heads(name.decode(), suspected, _MAX_LANES)
    heads = {lane: execution for execution, lane in sorted(found, reverse=True)}
    # The in-memory index may be newer than `view`, so each execution is checked.
    for lane in sorted(heads)[:_MAX_LANES]:
        record = get_execution(ctx.view, heads[lane])
        if record is not None and record.row.status == ExecutionState.PENDING:
            yield record


def _scopes(profile: Profile) -> tuple[tuple[str, str, int], ...]:
    return (
        ("queue", profile.message.queue, queue_slot(profile.queue)),
        ("tenant", profile.message.tenant, tenant_slot(profile.tenant)),
        ("handler", profile.message.handler, handler_slot(profile.handler)),
    )


def _is_key_taken(ctx: ExplainContext, profile: Profile) -> bool:
    key, limits = profile.concurrency_key, ctx.machine.queues.limits
    return bool(key) and not limits.key_capacity(key, profile.message.concurrency_limit)


def _lacks_key_token(ctx: ExplainContext, profile: Profile) -> bool:
    buckets = ctx.machine.queues.limits.key_buckets
    return bool(profile.concurrency_rate) and buckets.lacks_token(key_slot(profile.concurrency_key), ctx.now_ms)


def _full_limits(ctx: ExplainContext, profile: Profile, subject: str) -> Iterator[Explanation]:
    limits, settings = ctx.machine.queues.limits, profile.message
    for scope, name, slot in _scopes(profile):
        row, leased = limits.find(slot) or limits.default_for(slot), limits.leased(slot)
        by_default = f"{scope} {name} (by the default limit)"
        if row is not None and 0 < row.concurrency <= leased:
            owner = by_default if row.is_default or row.inherits_concurrency else f"{scope} {name}"
            blockers, blocking = _describe_blockers(ctx, slot)
            summary = f"{subject} because the limit of the {owner} is full: {leased:,} of {row.concurrency:,}"
            remedy = "wait for one of these runs to end, or raise the limit"
            yield make_explanation("LIMIT_FULL", summary + blockers, remedy, "limit list", **blocking)
        elif row is not None and limits.configured_capacity(slot, ctx.now_ms) == 0:
            owner = by_default if row.is_default or row.inherits_rate else f"{scope} {name}"
            summary = f"{subject} because the {owner} is limited to a rate of {row.rate / 1000:,.10g} a second"
            yield make_explanation("RATE_LIMITED", summary, "wait, or raise the rate", "limit list")
    if _lacks_key_token(ctx, profile):
        owner, per_s = f"concurrency key {settings.concurrency_key}", profile.concurrency_rate / 1000
        summary = f"{subject} because the {owner} is limited to a rate of {per_s:,.10g} a second"
        yield make_explanation("RATE_LIMITED", summary, "wait for the key's next token")
    if _is_key_taken(ctx, profile):
        slot = key_slot(profile.concurrency_key)
        blockers, blocking = _describe_blockers(ctx, slot)
        yield make_explanation(
            "CONCURRENCY_KEY_TAKEN",
            f"{subject} because the concurrency key {settings.concurrency_key} is taken:"
            f" {limits.leased(slot):,} of {settings.concurrency_limit:,}{blockers}",
            "wait for a run with this key to end, or cancel that run",
            f"why --execution {blocking['blocking_execution_ids'][0]}" if blocking else "",
            **blocking,
        )


def _describe_blockers(ctx: ExplainContext, slot: int) -> tuple[str, dict[str, Any]]:
    """Lists some of the leased executions that use up a limit or concurrency key, which `slot` identifies.

    Returns a phrase to append to the summary, and the `blocking_*` fields of the explanation.
    """
    leased = dict(islice(_leased_under(ctx, slot), MAX_BLOCKING))
    if not leased:
        return _describe_stopping(ctx, slot), {}
    jobs = list(dict.fromkeys(leased.values()))
    names = ctx.jobs(jobs, are_all=len(leased) < MAX_BLOCKING)
    phrase = f", held by {names}{_describe_stopping(ctx, slot)}"
    return phrase, {"blocking_execution_ids": list(leased), "blocking_job_ids": jobs}


def _describe_stopping(ctx: ExplainContext, slot: int) -> str:
    for one in islice(key_holders.handlers(ctx.view), _MAX_BLOCKS):
        if slot == key_slot(one.concurrency_key) or (one.profile and slot in slots_of(ctx.profile(one.profile))):
            return f"; the timed-out or cancelled handler of execution {one.execution} has yet to stop"
    return ""


def _leased_under(ctx: ExplainContext, slot: int) -> Iterator[tuple[int, int]]:
    """Yields (execution id, job id) for the leased executions that count against the limit or key in `slot`."""
    counts = cache(lambda profile: slot in slots_of(ctx.profile(profile)))
    for _, value in islice(ctx.view.cursor(ctx.view.tables.leases), _MAX_BLOCKS):
        block = rows.LeaseRow.unpack(value)
        if any(map(counts, block.profiles)):
            for execution_key, execution_row in ExecutionReader(ctx.view).get_many(
                id_columns.split_ids(block.executions)
            ):
                if counts(rows.number_at(execution_row, rows.EXECUTION_PROFILE)):
                    yield keys.unpack_id(execution_key), rows.number_at(execution_row, rows.EXECUTION_JOB)


def _explain_ordinary_wait(ctx: ExplainContext, profile: Profile, subject: str) -> Explanation:
    """Explains an execution that has no obstacle: it waits behind work of higher priority, or all workers are busy.

    Work of higher priority counts only if it has no obstacle itself, and competes for the same workers.
    """
    settings, ahead, heads = profile.message, 0, []
    worker_groups = [
        one for one in ctx.machine.worker_groups_of(settings.queue) if one.takes(settings.handler, settings.namespace)
    ]
    for head in lane_heads(ctx, profile.queue):
        other = ctx.profile(head.row.profile)
        if other.message.priority <= settings.priority:
            break
        if not any(obstacle_kinds(ctx, other)) and not unserved_reason(
            worker_groups, other.message.handler, other.message.namespace
        ):
            ahead += ctx.machine.ready_in(other.lane)
            heads.append(head.id)
    show, stats = command_with_name("queue get", settings.queue), ctx.queue(settings.queue)
    if ahead:
        has_unfired = stats.ready > ctx.machine.queues.stats(settings.queue, ctx.now_ms).ready
        amount = ("at least " if has_unfired or len(heads) == _MAX_LANES else "") + counted(ahead, "execution")
        summary = f"{subject} behind {amount} of higher priority in the queue {settings.queue}"
        remedy = "add workers, or wait: lower priorities get a tenth of the slot time"
        return make_explanation(
            "HIGHER_PRIORITY_FIRST", summary, remedy, show, blocking_execution_ids=heads[:MAX_BLOCKING]
        )
    summary = (
        f"{subject} for a free worker: the queue {settings.queue} has {counted(stats.workers, 'worker')},"
        f" with {stats.running:,} running and {stats.ready:,} ready"
    )
    if settings.fifo:
        summary += "; its tenant's jobs with fifo start oldest first, whatever their handlers"
    return make_explanation("WORKERS_BUSY", summary, "wait, add workers, or raise their concurrency", show)
