"""Implements the searches over executions: ListExecutions, ListDeadLetters and ListFailureGroups.

ExecutionService creates one listing object per request. The constructor validates the request, and raises InvalidField.
`fetch_page` then runs the search, and raises UnknownName or JobNotFound if the filter names something that does not
exist.
"""

import copy
from collections.abc import Callable

from raftsched.api.jobs.messages import dead_letter_message, execution_message, timestamp
from raftsched.api.search.filters import check_execution_filter, resolved_execution_filter
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.search.search_page import SearchPage, execution_progress, progress
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_namespace
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, execution_record
from raftsched.state.queries.jobs import DEFAULT_NAME, get_profile, interned_id
from raftsched.state.queries.search import contents, executions
from raftsched.state.queries.search.matchers import FAILURE_COST, LOOKUP_COST
from raftsched.store import keys, rows
from raftsched.store.environment import Store, View
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.failures import failure_of
from raftsched.store.jobs import job_table
from raftsched.store.jobs.step_names import step_name
from raftsched.v1 import execution_pb2, job_pb2

MAX_GROUP_HANDLERS = 10
MAX_GROUP_STEPS = 10


class ExecutionListing:
    def __init__(self, request: execution_pb2.ListExecutionsRequest) -> None:
        check_execution_filter(request.filter)
        if not request.job_id and not request.HasField("filter"):
            raise InvalidField(
                "give a job, or a filter for the executions of all jobs; it may be empty", field="job_id"
            )
        if request.job_id and (request.filter.job_name or request.filter.job_id not in (0, request.job_id)):
            raise InvalidField("name the job here or in the filter, not in both", field="job_id")
        self._request = request
        self._paging = Paging(
            request, Listing.EXECUTIONS, keys.pack_id(request.job_id) + canonical_bytes(request.filter)
        )

    async def fetch_page(
        self, store: Store, message: Callable[[View, ExecutionRecord], execution_pb2.Execution]
    ) -> execution_pb2.ListExecutionsResponse:
        with store.read() as view:
            wanted, state = resolved_execution_filter(view, self._request.filter), view.state()
            wanted.job_id = wanted.job_id or self._request.job_id
            is_named = bool(self._request.filter.job_name)
            if is_named and self._paging.pair and self._paging.pair[1]:
                # The first page resolved the name to a single job. Later pages keep that job, even if another job has
                # taken the name since.
                wanted.job_id, wanted.job_name = self._paging.pair[1], ""
                wanted.namespace = wanted.namespace or DEFAULT_NAME
            newest = _last_execution(view, wanted.job_id) if wanted.job_id else state.executions
        scan = executions.of_job if wanted.job_id else executions.newest_first
        workers: dict[int, str] = {}

        def make(view: View, execution: int, execution_row: bytes) -> execution_pb2.Execution:
            made = message(view, execution_record(view, execution, execution_row, workers))
            if self._request.payload_previews:
                made.payload_preview = contents.execution_preview(view, execution, execution_row)
            return made

        page = SearchPage[execution_pb2.Execution, int](
            lambda view, position: scan(view, wanted, position), make, limit=self._paging.limit
        )
        start = self._paging.position or newest
        following = await page.fill(store, start, on_thread=contents.reads_payloads(wanted)) or None
        return execution_pb2.ListExecutionsResponse(
            executions=page.items,
            next_page_token=self._paging.token((following, wanted.job_id) if following and is_named else following),
            progress=_progress(store, newest, following),
            index=state.applied_index,
        )


class DeadLetterListing:
    def __init__(self, request: execution_pb2.ListDeadLettersRequest) -> None:
        check_execution_filter(request.filter)
        self._filter = copy.deepcopy(request.filter)
        namespace = self._filter.namespace = request.namespace or request.filter.namespace or DEFAULT_NAME
        check_namespace(namespace)
        if request.filter.namespace not in ("", namespace):
            raise InvalidField("differs from `namespace`; give only one of them", field="filter.namespace")
        self._backwards = request.newest_first or contents.is_used(request.filter)
        self._has_previews = request.payload_previews
        listing = Listing.NEWEST_DEAD_LETTERS if self._backwards else Listing.DEAD_LETTERS
        self._paging = Paging(request, listing, namespace.encode() + canonical_bytes(request.filter))

    async def fetch_page(self, store: Store) -> execution_pb2.ListDeadLettersResponse:
        with store.read() as view:
            namespace = interned_id(view, keys.NAMESPACE, self._filter.namespace, "namespace")
            wanted, index = resolved_execution_filter(view, self._filter), view.state().applied_index
            first_ms, last_ms = executions.dead_bounds_ms(view, namespace or 0)
        workers: dict[int, str] = {}

        def make(view: View, execution: int, execution_row: bytes) -> execution_pb2.DeadLetter:
            made = dead_letter_message(execution_record(view, execution, execution_row, workers))
            if self._has_previews:
                made.execution.payload_preview = contents.execution_preview(view, execution, execution_row)
            return made

        page = SearchPage[execution_pb2.DeadLetter, tuple[int, int]](
            lambda view, after: executions.dead_letters(view, wanted, after, backwards=self._backwards),
            make,
            limit=self._paging.limit,
        )
        start_ms, end_ms = (last_ms + 1, first_ms - 1) if self._backwards else (first_ms, last_ms + 1)
        following = await page.fill(
            store, self._paging.pair or (start_ms, 0), on_thread=contents.reads_payloads(wanted)
        )
        return execution_pb2.ListDeadLettersResponse(
            dead_letters=page.items,
            next_page_token=self._paging.token(following),
            progress=progress(start_ms, following[0], end_ms) if following else None,
            index=index,
        )


class FailureListing:
    """One page of ListFailureGroups, which counts failed executions by failure group.

    A failure group has the failures of one error class whose messages differ only in numbers, ids and the like.
    """

    def __init__(self, request: execution_pb2.ListFailureGroupsRequest) -> None:
        check_execution_filter(request.filter)
        self._filter, self._has_previews = request.filter, request.payload_previews
        self._paging = Paging(request, Listing.FAILURE_GROUPS, canonical_bytes(request.filter))
        # Each failure group with the times of its failures, by group id.
        self._groups: dict[str, tuple[execution_pb2.FailureGroup, list[int]]] = {}

    async def fetch_page(self, store: Store) -> execution_pb2.ListFailureGroupsResponse:
        with store.read() as view:
            wanted, state = resolved_execution_filter(view, self._filter), view.state()
        if not wanted.states:
            wanted.states.extend((execution_pb2.EXECUTION_STATE_FAILED, execution_pb2.EXECUTION_STATE_DEAD_LETTER))
            wanted.unresolved = True
        page = SearchPage[execution_pb2.FailureGroup, int](
            lambda view, position: executions.newest_first(view, wanted, position, only_failed=True),
            self._count,
            limit=self._paging.limit,
            match_cost=FAILURE_COST + LOOKUP_COST,
        )
        start = self._paging.position or state.executions
        following = await page.fill(store, start, on_thread=contents.reads_payloads(wanted)) or None
        for group, times_ms in self._groups.values():
            group.count = len(times_ms)
            group.first_time.CopyFrom(timestamp(min(times_ms)))
            group.last_time.CopyFrom(timestamp(max(times_ms)))
        page.items.sort(key=lambda group: -group.count)
        return execution_pb2.ListFailureGroupsResponse(
            groups=page.items,
            next_page_token=self._paging.token(following),
            progress=_progress(store, state.executions, following),
            index=state.applied_index,
        )

    def _count(self, view: View, execution: int, execution_row: bytes) -> execution_pb2.FailureGroup | None:
        """Adds a failed execution to its failure group. Returns the group if it is new, and None otherwise."""
        failure = failure_of(view, execution, execution_row)
        if failure is None:
            return None
        if is_new := failure.id not in self._groups:
            example = execution_message(execution_record(view, execution, execution_row, {}))
            if self._has_previews:
                example.payload_preview = contents.execution_preview(view, execution, execution_row)
            self._groups[failure.id] = execution_pb2.FailureGroup(**failure._asdict(), example=example), []
        group, times_ms = self._groups[failure.id]
        times_ms.append(execution_index.change_ms(execution_row))
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER:
            group.dead_letters += not execution_index.is_resolved(execution_row)
        handler = get_profile(view, execution_row[rows.EXECUTION_PROFILE]).handler
        if len(group.handlers) < MAX_GROUP_HANDLERS and handler not in group.handlers:
            group.handlers.append(handler)
        if len(group.steps) < MAX_GROUP_STEPS:
            _add_step(view, group, execution_row)
        return group if is_new else None


def _add_step(view: View, group: execution_pb2.FailureGroup, execution_row: bytes) -> None:
    found = step_name(view, rows.number_at(execution_row, rows.EXECUTION_JOB))
    if found is not None and not any(
        (one.workflow_id, one.step) == (found.workflow, found.step) for one in group.steps
    ):
        tick = timestamp(rows.ExecutionRow.unpack(execution_row).scheduled_for_ms)
        group.steps.add(
            workflow_id=found.workflow, workflow_name=found.workflow_name, step=found.step, scheduled_for=tick
        )


def _progress(store: Store, newest: int, following: int | None) -> job_pb2.SearchProgress | None:
    with store.read() as view:
        return execution_progress(view, newest, following) if following else None


def _last_execution(view: View, job: int) -> int:
    job_row = job_table.get(view, keys.pack_id(job))
    if job_row is None:
        raise JobNotFound(field="job_id", job_id=str(job))
    return rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
