"""BulkService: previews, starts, lists and cancels bulk actions.

A bulk action applies one operation, such as pause or replay, to every job or execution that matches a filter. This
service only stores the action; the cluster then works through it in the background. A preview counts the matches, and
returns them in `counted`, with `newest_id`, the highest job or execution id at that time. An action that is given both
leaves all other items alone. A cancel of executions also covers *due jobs*: matching jobs that are due but have not
fired yet.
"""

import asyncio
import copy
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from heapq import nsmallest
from itertools import islice

from raftsched.api.access.guard import call_of, require_queues
from raftsched.api.calls.field_paths import within
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search import filters
from raftsched.api.search.paging import Listing, Paging, decode_token, encode_token
from raftsched.api.search.search_page import execution_progress, give_way_on_loop, job_progress
from raftsched.api.search.search_thread import on_search_thread
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_id, check_request_id, check_text
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits, payload_text
from raftsched.model.bulk_kinds import ALL_NAMESPACES, ON_EXECUTIONS
from raftsched.model.errors import InvalidField
from raftsched.model.failure_groups import minor_group
from raftsched.state.commands.bulk import check_due_jobs
from raftsched.state.queries import bulk_due_jobs, bulk_search
from raftsched.state.queries.pages import Page
from raftsched.state.queries.search import contents
from raftsched.state.queries.search.excerpts import Excerpts
from raftsched.state.queries.search.progress import Found, Progress, take
from raftsched.state.results import BulkActionCreated
from raftsched.state.rules.jobs import bulk_actions
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.executions import replay_choices, superseded
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import counted_items
from raftsched.store.pacing import PacedRead
from raftsched.v1 import bulk_pb2, bulk_pb2_grpc, execution_pb2, job_pb2

# One page of a preview searches in up to PREVIEW_SLICES slices, each of about SLICE_COST microseconds. It yields to the
# event loop between them. A search in payloads spends the same budget in larger slices, on a thread.
PREVIEW_SLICES = 60
SLICE_COST = 4_000
# A preview's page also ends after this time, so that its pauses on a busy node do not exceed the caller's timeout.
PREVIEW_LONGEST_S = 2.0
EXAMPLES = 10
# The maximum page size of ListBulkActions. It is low because an action can be large: it has its filter, and a list of
# the items that it could not change.
MAX_LISTED = 100

_OUTPUT_ONLY = ("id", "state", "changed", "refused", "refusals", "progress", "caller", "create_time", "end_time")
_LEASED = "an execution of the job was leased to a worker"
# The message for an item that an action could not change, by kind of action. The state machine stores only an error's
# reason code, not these texts, so changing them does not change the replicated state.
_REFUSED_BECAUSE = {
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS: (
        "its job or an ancestor is cancelled, later work has superseded it, "
        "its journal needed a choice, or it was discarded meanwhile"
    ),
    bulk_pb2.BULK_KIND_PAUSE_JOBS: "no run of the job was left to pause",
    bulk_pb2.BULK_KIND_RESUME_JOBS: "the job had ended meanwhile",
    bulk_pb2.BULK_KIND_CANCEL_JOBS: f"{_LEASED}; cancel that execution or wait for its end, and then try again",
    bulk_pb2.BULK_KIND_DELETE_JOBS: (
        f"{_LEASED}, its parent still needed it, or it had unfinished children; "
        "cancel that work or wait for its end, and then try again"
    ),
}


class BulkService(bulk_pb2_grpc.BulkServiceServicer):
    """The gRPC servicer for bulk actions."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._gate = gate
        self._core = gate.core

    async def PreviewBulkAction(
        self, request: bulk_pb2.PreviewBulkActionRequest, context: RpcContext
    ) -> bulk_pb2.PreviewBulkActionResponse:
        action = _checked(request.action)
        scope = canonical_bytes(action)
        place = decode_token(request.page_token, Listing.BULK_PREVIEW, scope)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            _resolve(view, action)
            self._add_due_jobs(view, action)
            state = view.state()
        newest_id = state.executions if action.kind in ON_EXECUTIONS else state.jobs
        if action.HasField("newest_id"):
            newest_id = min(newest_id, action.newest_id)
        position, first_position = place or (newest_id, newest_id)
        response = bulk_pb2.PreviewBulkActionResponse(index=state.applied_index, newest_id=first_position)
        action.newest_id = first_position
        if position <= first_position:
            position = min(position, newest_id)
        if action.HasField("due_jobs") and not place:
            response.due_jobs.CopyFrom(action.due_jobs)
        on_thread = bulk_search.reads_payloads(action)
        slice_cost, cost_left = bulk_search.THREAD_COST if on_thread else SLICE_COST, PREVIEW_SLICES * SLICE_COST
        matches, items = Counter[bytes](), list[int]()
        read, clock = PacedRead(self._core.store.pace), asyncio.get_running_loop().time
        end_s = clock() + PREVIEW_LONGEST_S
        while cost_left > 0:
            search = partial(self._preview_slice, action, position, slice_cost)
            page = await on_search_thread(search) if on_thread else search()
            # A single large payload can cost more than a slice.
            cost_left -= max(slice_cost, page.examined) if on_thread else slice_cost
            matches.update(excerpt for _, excerpt in page.items if excerpt)
            items += [item for item, _ in page.items]
            if not page.next:
                break
            position = page.next
            if not on_thread:
                await give_way_on_loop(read)
            if clock() >= end_s:
                cost_left = 0
        else:
            response.next_page_token = encode_token(Listing.BULK_PREVIEW, scope, position, first_position)
            response.progress.CopyFrom(self._progress(action, position))
        response.count = len(items)
        response.example_ids.extend(item for item in items[:EXAMPLES] if item < counted_items.DUE_JOB)
        if self._core.machine.level >= levels.COUNTED_ITEMS:
            response.counted = await asyncio.to_thread(counted_items.line_of, items)
        for text in nsmallest(EXAMPLES, map(bytes.decode, matches), key=lambda text: (len(text), text)):
            response.matches.add(text=text, count=matches[text.encode()])
        return response

    async def CreateBulkAction(
        self, request: bulk_pb2.CreateBulkActionRequest, context: RpcContext
    ) -> bulk_pb2.CreateBulkActionResponse:
        action = _checked(request.action)
        key = key_of(request)
        check_request_id(key)
        create = command_pb2.CreateBulkAction(key=_scoped_key(key, context), fingerprint=_fingerprint(action))
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        if action.keep_journal:
            levels.require(levels.CHOSEN_REPLAYS, self._core.machine.level, field="action.keep_journal")
        if request.counted:
            levels.require(levels.COUNTED_ITEMS, self._core.machine.level, field="counted")
            create.counted = await asyncio.to_thread(_checked_lines, request)
        with self._core.store.read() as view:
            # Check for a retry before resolving the filter, since the names in it may no longer exist.
            if known := bulk_actions.action_of_request(view, create.key, create.fingerprint):
                return bulk_pb2.CreateBulkActionResponse(action=_message(view, known), index=self._gate.response_index)
            _resolve(view, action)
            self._add_due_jobs(view, action)
        await _require_queues(context, action)
        create.action = action.SerializeToString(deterministic=True)
        created = await self._gate.submit(command_pb2.Command(create_bulk_action=create), context)
        assert isinstance(created, BulkActionCreated)
        action, index = await self._read(created.action, job_pb2.ReadOptions(), context)
        return bulk_pb2.CreateBulkActionResponse(action=action, index=index)

    async def GetBulkAction(
        self, request: bulk_pb2.GetBulkActionRequest, context: RpcContext
    ) -> bulk_pb2.GetBulkActionResponse:
        check_id(request.id)
        action, index = await self._read(request.id, request.read, context)
        return bulk_pb2.GetBulkActionResponse(action=action, index=index)

    async def ListBulkActions(
        self, request: bulk_pb2.ListBulkActionsRequest, context: RpcContext
    ) -> bulk_pb2.ListBulkActionsResponse:
        paging = Paging(request, Listing.BULK_ACTIONS)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            kept = bulk_actions.newest_first(view, paging.position or keys.MAX_ID)
            numbers = list(islice(kept, min(paging.limit, MAX_LISTED)))
            return bulk_pb2.ListBulkActionsResponse(
                actions=[_message(view, number) for number in numbers],
                next_page_token=paging.token(numbers[-1] if next(kept, None) else None),
                index=view.state().applied_index,
            )

    async def CancelBulkAction(
        self, request: bulk_pb2.CancelBulkActionRequest, context: RpcContext
    ) -> bulk_pb2.CancelBulkActionResponse:
        check_id(request.id)
        cancel = command_pb2.Command(
            cancel_bulk_action=command_pb2.CancelBulkAction(action=request.id), once=once(request, "bulk", request.id)
        )
        await self._gate.submit(cancel, context)
        action, index = await self._read(request.id, job_pb2.ReadOptions(), context)
        return bulk_pb2.CancelBulkActionResponse(action=action, index=index)

    def _preview_slice(self, action: bulk_pb2.BulkAction, position: int, max_cost: int) -> Page[Found, int]:
        with self._core.store.read() as view:
            return take(_counted(view, action, position), limit=max_cost, max_cost=max_cost)

    def _progress(self, action: bulk_pb2.BulkAction, position: int) -> job_pb2.SearchProgress:
        """Returns how far a preview has come. If it also scans for due jobs, that is its second half."""
        store, parts = self._core.store, 2 if action.due_jobs.last_job_id else 1
        if position > action.newest_id:
            done = 1 + job_progress(store, action.due_jobs.last_job_id, position - action.newest_id, 0).fraction
        elif action.kind in ON_EXECUTIONS:
            with store.read() as view:
                done = execution_progress(view, action.newest_id, position).fraction
        else:
            done = job_progress(store, action.newest_id, position, 0).fraction
        return job_pb2.SearchProgress(fraction=min(done / parts, 1))

    def _add_due_jobs(self, view: View, action: bulk_pb2.BulkAction) -> None:
        """Sets `action.due_jobs` to the jobs that are due now, unless the caller has passed a preview's values."""
        state = view.state()
        check_due_jobs(action, state.jobs)
        if action.HasField("due_jobs") or action.HasField("newest_id"):
            return
        if (due := bulk_due_jobs.due_now(view, action, max(self._wall_ms(), state.now_ms))) is not None:
            action.due_jobs.CopyFrom(due)

    async def _read(
        self, number: int, options: job_pb2.ReadOptions, context: RpcContext
    ) -> tuple[bulk_pb2.BulkAction, int]:
        await self._gate.wait_readable(options, context)
        with self._core.store.read() as view:
            return _message(view, number), view.state().applied_index


def _scoped_key(request_id: str, context: RpcContext) -> str:
    """Returns the idempotency key for a bulk action.

    These keys are cluster-wide. For a caller that is restricted to a namespace, the key is hashed with the namespace,
    so that equal request ids in different namespaces do not collide.
    """
    grant = call.identity.grant if (call := call_of(context)) else None
    if grant is None or not grant.namespace:
        return request_id
    return keys.digest_key((grant.namespace.encode(), request_id.encode())).hex()


async def _require_queues(context: RpcContext, action: bulk_pb2.BulkAction) -> None:
    """Checks the caller's access to the queue of each item that the action matches, in one read transaction per slice.

    Checking the filter's queue is not enough: the filter matches a dead letter by the queue that it failed in, but a
    replay uses the job's current queue.
    """
    is_on_executions, positions = action.kind in ON_EXECUTIONS, [keys.MAX_ID]

    def jobs_from(position: int, view: View) -> list[int]:
        newest_id = view.state().executions if is_on_executions else view.state().jobs
        scan = bulk_search.newest_first(view, action, min(position, newest_id))
        page = take(scan, limit=bulk_search.THREAD_COST, max_cost=bulk_search.THREAD_COST)
        if page.next:
            positions.append(page.next)
        return [rows.number_at(row, rows.EXECUTION_JOB) if is_on_executions else item for item, row in page.items]

    run = on_search_thread if bulk_search.reads_payloads(action) else asyncio.to_thread
    while positions:
        await require_queues(context, partial(jobs_from, positions.pop()), run)


def _counted(view: View, action: bulk_pb2.BulkAction, position: int) -> Iterator[Progress[int]]:
    """Scans for a preview's matches, from `position` on: first the jobs or executions, and then the due jobs.

    Each part is scanned newest first. A position up to `newest_id` is an item's id in the first part. In the second
    part, it is `newest_id` plus the due job's id. A due job's match has DUE_JOB plus that id.

    In place of its row, each match has its excerpt.
    """
    newest_job, excerpts = position - action.newest_id, Excerpts(view, getattr(action, _filter_field(action)))
    excerpt_of = excerpts.of_execution if action.kind in ON_EXECUTIONS else excerpts.of_job
    if newest_job <= 0:
        for at, cost, found in bulk_search.newest_first(view, action, position):
            if found:
                yield Progress(at, cost + excerpts.cost, (found[0], excerpt_of(*found).encode()))
            elif at:
                yield Progress(at, cost)
        newest_job = action.due_jobs.last_job_id
    for job, cost, found in bulk_due_jobs.newest_first(view, action, newest_job):
        if found:
            match = counted_items.DUE_JOB + found[0], excerpts.of_job(*found).encode()
            yield Progress(action.newest_id + job, cost + excerpts.cost, match)
        else:
            yield Progress(action.newest_id + job, cost)


def _message(view: View, number: int) -> bulk_pb2.BulkAction:
    action = bulk_actions.with_progress(bulk_actions.get_action(view, number))
    for refusal in action.refusals:
        usual = _REFUSED_BECAUSE.get(action.kind, "its state had changed meanwhile")
        refusal.message = _why_not_replayed(view, action, refusal.id) or usual
    return action


def _why_not_replayed(view: View, action: bulk_pb2.BulkAction, execution: int) -> str:
    """Returns the obstacle that a replay of the execution would meet now, if that calls for a decision."""
    is_replay = action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS
    if not is_replay or (row := ExecutionReader(view).get(keys.pack_id(execution))) is None:
        return ""
    if reason := superseded.reason(view, ExecutionReader(view), execution, row):
        return reason if reason == superseded.BEING_HANDLED else f"{reason}; discard it"
    return replay_choices.refusal(view, execution, row, keep_journal=action.keep_journal, afresh=action.afresh)


def _checked(given: bulk_pb2.BulkAction) -> bulk_pb2.BulkAction:
    """Validates a requested action, and returns a copy without its output-only fields. Raises InvalidField."""
    action = _without(given, *_OUTPUT_ONLY)
    if action.kind not in bulk_search.STATES:
        names = ", ".join(name.removeprefix("BULK_KIND_") for name in bulk_pb2.BulkKind.keys()[1:])
        raise InvalidField(f"must be one of {names}", field="action.kind")
    side, other = _filter_field(action), action.WhichOneof("filter")
    if other not in (None, side):
        raise InvalidField(f"does not go with this kind, which filters `{side}`", field=f"action.{other}")
    with within(f"action.{_filter_field(action)}", instead_of="filter"):
        _settle_namespace(getattr(action, side))
        filters.check_job_filter(action.jobs)
        filters.check_execution_filter(action.executions)
        _check_states(action)
        _check_phrases(getattr(action, side))
    narrowing = {field.name for field, _ in getattr(action, side).ListFields()} - {
        "namespace",
        "unresolved",
        "search_steps",
    }
    if not narrowing and not action.all:
        raise InvalidField("must be set to act on everything; or else give a filter", field="action.all")
    check_text(action.note, limits.PAUSE_NOTE_MAX_LENGTH, "action.note")
    if action.note and action.kind != bulk_pb2.BULK_KIND_PAUSE_JOBS:
        raise InvalidField("is only for PAUSE_JOBS", field="action.note")
    for option in ("keep_progress", "afresh", "keep_journal"):
        if getattr(action, option) and action.kind != bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS:
            raise InvalidField("is only for REPLAY_DEAD_LETTERS", field=f"action.{option}")
    if action.afresh and (action.keep_progress or action.keep_journal):
        raise InvalidField("cannot be combined with keep_progress or keep_journal", field="action.afresh")
    return action


def _settle_namespace(wanted: contents.Filter) -> None:
    """Refuses a filter that leaves the namespace open. Clears ALL_NAMESPACES, since a search takes none for all."""
    if wanted.namespace == ALL_NAMESPACES:
        wanted.namespace = ""
    elif not (wanted.namespace or wanted.parent_job_id or getattr(wanted, "job_id", 0)):
        raise InvalidField(f'is required; name one, or "{ALL_NAMESPACES}" for all', field="filter.namespace")


def _checked_lines(request: bulk_pb2.CreateBulkActionRequest) -> bytes:
    """Returns `request.counted` as the command has it. Raises InvalidField."""
    if not request.action.HasField("newest_id"):
        raise InvalidField("is required with `counted`; take it from the same preview", field="action.newest_id")
    lines = dict.fromkeys(request.counted)
    if not all(map(counted_items.is_line, islice(lines, counted_items.MAX_LINES))):
        raise InvalidField("must be the values that the pages of a preview returned", field="counted")
    return "\n".join(lines).encode()


def _check_phrases(wanted: contents.Filter) -> None:
    """Refuses what an empty shell variable leaves of a phrase, such as `order_id=`, which matches every order."""
    for field in ("text", "payload_contains"):
        if (phrase := getattr(wanted, field)) and payload_text.lacks_value(phrase):
            raise InvalidField(
                "has no value, so it would match any; give one, as in order_id=4711, or leave out the final = or :",
                field=f"filter.{field}",
            )


def _check_states(action: bulk_pb2.BulkAction) -> None:
    taken = bulk_search.STATES[action.kind]
    asked = {*filters.matched_states(action.executions), action.jobs.state} - {0}
    if asked and not asked & taken:
        enum, field = (job_pb2.JobState, "state") if action.jobs.state else (execution_pb2.ExecutionState, "states")
        names = ", ".join(enum.Name(state).partition("_STATE_")[2] for state in sorted(taken))
        raise InvalidField(f"can match nothing, since this action takes only {names}", field=f"filter.{field}")


def _resolve(view: View, action: bulk_pb2.BulkAction) -> None:
    """Resolves the names in the action's filter, in place."""
    with within(f"action.{_filter_field(action)}", instead_of="filter"):
        if action.kind in ON_EXECUTIONS:
            action.executions.CopyFrom(filters.resolved_execution_filter(view, action.executions))
        else:
            action.jobs.CopyFrom(filters.resolved_job_filter(view, action.jobs))
        if action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS:
            _refuse_unrelated_commands(view, action.executions)


def _refuse_unrelated_commands(view: View, wanted: execution_pb2.ExecutionFilter) -> None:
    """Raises InvalidField for the group of minor failures, which all crontab lines share."""
    if not wanted.failure_group or wanted.job_id or wanted.job_name:
        return
    prefix = keys.interned(keys.NAMESPACE, "")
    known = (key.removeprefix(prefix).decode() for key in keys_with_prefix(view.cursor(view.tables.interned), prefix))
    if any(wanted.failure_group == minor_group(one).id for one in ([wanted.namespace] if wanted.namespace else known)):
        raise InvalidField(
            "has different commands that exited with 1 in silence; give a job too",
            field="filter.failure_group",
        )


def _fingerprint(action: bulk_pb2.BulkAction) -> bytes:
    """Returns the hash by which a retry of the action is recognized.

    The fields that come from a preview are excluded. A client that retries by making a new preview first would get
    different values for them, and its retry would look like a different action.
    """
    return keys.digest_key((canonical_bytes(_without(action, "newest_id", "expected", "due_jobs")),))[
        :FINGERPRINT_BYTES
    ]


def _without(given: bulk_pb2.BulkAction, *fields: str) -> bulk_pb2.BulkAction:
    action = copy.deepcopy(given)
    for field in fields:
        action.ClearField(field)
    return action


def _filter_field(action: bulk_pb2.BulkAction) -> str:
    """Returns the name of the filter field that this kind of action uses: "executions" or "jobs"."""
    return "executions" if action.kind in ON_EXECUTIONS else "jobs"
