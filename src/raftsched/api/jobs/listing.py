"""Implements ListJobs: a filtered, paged search of jobs, ordered by id, by next run time or by name.

A page may hold few or no jobs although more follow, because the search of one page has a bounded cost.
"""

from contextlib import suppress
from typing import cast

from raftsched.api.jobs.messages import listed_job, run_message
from raftsched.api.search.filters import check_job_filter, resolved_job_filter
from raftsched.api.search.paging import Listing, Paging, decode_text_token, encode_text_token, page_size
from raftsched.api.search.search_page import SearchPage, job_progress, progress
from raftsched.inputs.canonical import canonical_bytes
from raftsched.model.errors import InvalidField
from raftsched.state.memory import standings
from raftsched.state.queries.jobs import listed_record, waiting_of
from raftsched.state.queries.occurrences import recent_runs
from raftsched.state.queries.search import contents, host_jobs, jobs
from raftsched.store import keys
from raftsched.store.environment import Store, View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.files.prefetch import Prefetcher
from raftsched.store.rows import SkippedRow
from raftsched.v1 import job_pb2

MAX_RECENT_RUNS = 20
_RUN_COST = 15
_LISTINGS = {
    job_pb2.JOB_ORDER_OLDEST: Listing.JOBS,
    job_pb2.JOB_ORDER_NEWEST: Listing.NEWEST_JOBS,
    job_pb2.JOB_ORDER_NEXT_RUN: Listing.JOBS_BY_NEXT_RUN,
}


class JobListing:
    """The search for one ListJobs request. The constructor validates the request, and raises InvalidField."""

    def __init__(self, request: job_pb2.ListJobsRequest) -> None:
        check_job_filter(request.filter)
        if request.order and request.order not in _LISTINGS:
            raise InvalidField("must be OLDEST, NEWEST or NEXT_RUN", field="order")
        if request.recent_runs > MAX_RECENT_RUNS:
            raise InvalidField(
                f"at most {MAX_RECENT_RUNS} are allowed", field="recent_runs", limit=str(MAX_RECENT_RUNS)
            )
        if request.host_jobs and request.order:
            raise InvalidField("cannot be combined with host_jobs, which sorts by name", field="order")
        self._request, self._scope = request, canonical_bytes(request.filter)
        is_search = contents.is_used(request.filter)
        self._order = request.order or (job_pb2.JOB_ORDER_NEWEST if is_search else job_pb2.JOB_ORDER_OLDEST)
        if request.host_jobs:
            self._limit, self._first_name = page_size(request.page_size), _name_key(request.page_token, self._scope)
        else:
            self._paging = Paging(request, _LISTINGS[self._order], self._scope)
        self._listed: set[int] = set()

    async def fetch_page(self, store: Store) -> job_pb2.ListJobsResponse:
        """Runs the search for one page. Raises UnknownName if the filter has an unknown namespace, queue or handler."""
        with store.read() as view:
            wanted, state = resolved_job_filter(view, self._request.filter), view.state()
        gather = self._by_next_run if self._order == job_pb2.JOB_ORDER_NEXT_RUN else self._by_id
        response = await (
            self._of_hosts(store, wanted) if self._request.host_jobs else gather(store, wanted, state.jobs)
        )
        response.index = state.applied_index
        return response

    async def _by_id(self, store: Store, wanted: job_pb2.JobFilter, last_id: int) -> job_pb2.ListJobsResponse:
        newest_first = self._order == job_pb2.JOB_ORDER_NEWEST
        start, end = (last_id + 1, 0) if newest_first else (0, last_id + 1)
        page = SearchPage[job_pb2.Job, int](
            lambda view, after_id: jobs.by_id(view, wanted, after_id, newest_first=newest_first),
            self._job,
            limit=self._paging.limit,
            match_cost=_RUN_COST * self._request.recent_runs,
        )
        with Prefetcher(store.path / "data.mdb").list_page("payloads") as listed:
            following = await page.fill(
                store, self._paging.position or start, on_thread=contents.reads_payloads(wanted)
            )
            listed += (job.id for job in page.items if job.payload)
        return job_pb2.ListJobsResponse(
            jobs=page.items,
            next_page_token=self._paging.token(following),
            progress=None if following is None else job_progress(store, start, following, end),
        )

    async def _by_next_run(self, store: Store, wanted: job_pb2.JobFilter, last_id: int) -> job_pb2.ListJobsResponse:
        page = SearchPage[job_pb2.Job, tuple[int, int]](
            lambda view, after: jobs.by_next_run(view, wanted, after),
            self._job,
            limit=self._paging.limit,
            match_cost=_RUN_COST * self._request.recent_runs,
        )
        following = await page.fill(store, self._paging.pair or (0, 0), on_thread=contents.reads_payloads(wanted))
        response = job_pb2.ListJobsResponse(jobs=page.items, next_page_token=self._paging.token(following))
        if following is None:
            return response
        # For the progress estimate, jobs with a next run make up the first half of the search, and jobs without one the
        # second half.
        due_ms, job = following
        if due_ms == jobs.NEVER_MS:
            response.progress.fraction = (1 + job_progress(store, 0, job, last_id + 1).fraction) / 2
        else:
            with store.read() as view:
                first_ms, last_ms = jobs.due_bounds_ms(view)
            within_ms = job_progress(store, 0, job, last_id).fraction
            response.progress.fraction = progress(first_ms, due_ms + within_ms, last_ms + 1).fraction / 2
        return response

    async def _of_hosts(self, store: Store, wanted: job_pb2.JobFilter) -> job_pb2.ListJobsResponse:
        page = SearchPage[job_pb2.Job, bytes](
            lambda view, start: host_jobs.by_name(view, wanted, start),
            self._job,
            limit=self._limit,
            match_cost=_RUN_COST * self._request.recent_runs,
        )
        following = await page.fill(store, self._first_name, on_thread=contents.reads_payloads(wanted))
        token = "" if following is None else encode_text_token(Listing.HOST_JOBS, self._scope, following.hex())
        return job_pb2.ListJobsResponse(jobs=page.items, next_page_token=token)

    def _job(self, view: View, job_id: int, job_row: bytes) -> job_pb2.Job | None:
        # Skip a job that has already been listed. When the list is sorted by next run time, a job that fires during the
        # search moves to a later position, where the search finds it again.
        if job_id in self._listed:
            return None
        self._listed.add(job_id)
        record = listed_record(view, job_id, job_row)
        job = listed_job(record)
        if self._request.payload_previews:
            job.payload_preview = contents.job_preview(view, job_id)
        if self._request.recent_runs:
            for run in recent_runs(view, record, self._request.recent_runs):
                waiting = None if isinstance(run, SkippedRow) else waiting_of(view, *run)
                job.recent_runs.append(run_message(run, waiting))
            _add_standing(view, job, job_row)
        return job


def _add_standing(view: View, job: job_pb2.Job, job_row: bytes) -> None:
    """Sets the run that counts against the job. If there is none, flags the listed runs that no longer count."""
    if (standing := standings.standing_of(view, keys.pack_id(job.id), job_row)) is None:
        for run in (*job.recent_runs, job.last_run):
            if run.outcome in (job_pb2.RUN_OUTCOME_DEAD_LETTER, job_pb2.RUN_OUTCOME_CANCELLED):
                (execution_row,) = ExecutionReader(view).get_all([keys.pack_id(run.execution_id)])
                run.has_recovered = standings.is_dead(execution_row) or not standings.is_repeat(execution_row)
    elif found := ExecutionReader(view).get(keys.pack_id(standing.execution)):
        waiting = waiting_of(view, standing.execution, found)
        job.unsuccessful_run.CopyFrom(run_message((standing.execution, found), waiting))
    else:
        job.unsuccessful_run.execution_id = standing.execution
        job.unsuccessful_run.outcome = cast("job_pb2.RunOutcome", standing.status)
        job.unsuccessful_run.scheduled_for.FromMilliseconds(standing.tick_ms)


def _name_key(page_token: str, scope: bytes) -> bytes:
    """Returns the position in a token of the jobs of hosts. Raises InvalidField."""
    text = decode_text_token(page_token, Listing.HOST_JOBS, scope)
    with suppress(ValueError):
        if len(position := bytes.fromhex(text)) <= keys.MAX_KEY_BYTES:
            return position
    raise InvalidField("The page token does not come from an earlier response.", field="page_token")
