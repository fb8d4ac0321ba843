"""Implements the searches over executions: ListExecutions and ListDeadLetters.

ExecutionService creates one listing object per request. The constructor validates the request, and raises InvalidField.
`fetch_page` then runs the search, and raises UnknownName or JobNotFound if the filter names something that does not
exist.
"""

import copy
from collections.abc import Callable

from raftsched.api.jobs.messages import dead_letter_message
from raftsched.api.search.filters import check_execution_filter, resolved_execution_filter
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.search.search_page import SearchPage, execution_progress, progress
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_namespace
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.state.queries.executions import ExecutionRecord, execution_record
from raftsched.state.queries.jobs import DEFAULT_NAME, interned_id
from raftsched.state.queries.search import contents, executions
from raftsched.store import keys, rows
from raftsched.store.environment import Store, View
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2, job_pb2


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
            lambda view, position: scan(view, wanted, position, only_waiting=self._request.waiting_flows),
            make,
            limit=self._paging.limit,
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


def _progress(store: Store, newest: int, following: int | None) -> job_pb2.SearchProgress | None:
    with store.read() as view:
        return execution_progress(view, newest, following) if following else None


def _last_execution(view: View, job: int) -> int:
    job_row = job_table.get(view, keys.pack_id(job))
    if job_row is None:
        raise JobNotFound(field="job_id", job_id=str(job))
    return rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
