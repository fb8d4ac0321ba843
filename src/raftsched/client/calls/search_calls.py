"""Client methods that search jobs, executions and failures.

A long search takes many pages. After each page, `on_progress` is called with the fraction of the search that is done.
That callback must not call the client. To stop a search, stop iterating.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar, Unpack

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.fields import assign, build, member_name
from raftsched.client.messages.filters import (
    Arguments,
    ExecutionFilter,
    FailureConditions,
    JobFilter,
    States,
    execution_filter,
    job_filter,
)
from raftsched.client.types.searches import FailedWorker, FailureGroup, Failures, JobOrder, group_value
from raftsched.client.types.values import DeadLetter, Execution, Job, JobState
from raftsched.v1 import execution_pb2, job_pb2

OnProgress = Callable[[float], None]
Searched = TypeVar(
    "Searched",
    job_pb2.ListJobsResponse,
    execution_pb2.ListExecutionsResponse,
    execution_pb2.ListDeadLettersResponse,
    execution_pb2.ListFailureGroupsResponse,
)
_MAX_NAMED = 10
_MAX_RANKED = 1_000
_GROUPS_PER_PAGE = 100
_RANKING_POLL_S = 0.5


class SearchCalls(ClientPart):
    """The search methods of Client."""

    def list(
        self,
        *,
        namespace: str = "",
        state: JobState | None = None,
        handler: str = "",
        labels: Mapping[str, str] | None = None,
        queue: str = "",
        page_size: int = 0,
        linearizable: bool = False,
        name_contains: str = "",
        last_outcome: States | None = None,
        order: JobOrder = JobOrder.OLDEST,
        recent_runs: int = 0,
        on_progress: OnProgress | None = None,
        recurring: bool = False,
        search_steps: bool = False,
        parent_job_id: int | None = None,
        text: str = "",
        payload_contains: str = "",
        key: str = "",
        oldest_first: bool = False,
        payload_previews: bool = False,
        arguments: Arguments | None = None,
        host_jobs: bool = False,
        retrying: bool = False,
    ) -> AsyncIterator[Job]:
        """Lists the jobs that match all given filters; see JobFilter. Pages are fetched as they are consumed.

        Args:
            recent_runs: The number of recent runs to return with each job, up to 20.
            on_progress: Called after each page with the fraction of the search that is done. It must not call the
                client.
            oldest_first: With `arguments`, `text`, `payload_contains` or `key`, the order OLDEST becomes NEWEST, unless
                this is set.
            payload_previews: Sets each job's `payload_preview`.
            host_jobs: Lists only the jobs that crontab imports and declarations with `hosts` have made, sorted by
                name, without scanning other jobs. It cannot be combined with `order`.
        """
        where = JobFilter(
            namespace=namespace,
            state=state,
            handler=handler,
            labels=labels or None,
            queue=queue,
            name_contains=name_contains,
            last_outcome=last_outcome,
            retrying=retrying,
            recurring=recurring,
            search_steps=search_steps,
            parent_job_id=parent_job_id,
            text=text,
            payload_contains=payload_contains,
            key=key,
            arguments=arguments,
        )
        request = build(
            job_pb2.ListJobsRequest,
            filter=job_filter(where, self.namespace),
            page_size=page_size,
            recent_runs=recent_runs,
            host_jobs=host_jobs,
            payload_previews=payload_previews,
        )
        if order != JobOrder.OLDEST or (oldest_first and (arguments or text or payload_contains or key)):
            assign(request, "order", f"JOB_ORDER_{member_name(JobOrder, order, 'order')}")
        seen: set[int] = set()

        def new_jobs(page: job_pb2.ListJobsResponse) -> Iterable[Job]:
            jobs = [job for job in _reported(page, on_progress).jobs if job.id not in seen]
            # When sorted by next run time, a job that fires between two pages moves to a later page. Remembering the
            # ids keeps it from being listed twice.
            if order == JobOrder.NEXT_RUN:
                seen.update(job.id for job in jobs)
            return map(convert.job_value, jobs)

        return self._items(self._pages(lambda stubs: stubs.jobs.ListJobs, request, linearizable), new_jobs)

    def find_executions(
        self,
        *,
        page_size: int = 0,
        linearizable: bool = False,
        on_progress: OnProgress | None = None,
        payload_previews: bool = False,
        **where: Unpack[ExecutionFilter],
    ) -> AsyncIterator[Execution]:
        """Lists the executions of all jobs that match the filters, newest first; see ExecutionFilter.

        `payload_previews` sets each execution's `payload_preview`.
        """
        request = build(
            execution_pb2.ListExecutionsRequest,
            filter=execution_filter(where, self.namespace),
            page_size=page_size,
            payload_previews=payload_previews,
        )
        pages = self._pages(lambda stubs: stubs.executions.ListExecutions, request, linearizable)
        return self._items(pages, lambda page: map(convert.execution_value, _reported(page, on_progress).executions))

    def dead_letters(
        self,
        *,
        namespace: str = "",
        page_size: int = 0,
        linearizable: bool = False,
        newest_first: bool = False,
        on_progress: OnProgress | None = None,
        payload_previews: bool = False,
        **where: Unpack[FailureConditions],
    ) -> AsyncIterator[DeadLetter]:
        """Lists the dead letters that were neither replayed nor discarded, oldest first; see DeadLetterFilter.

        With the namespace "*" (all namespaces), the order is always newest execution first, whatever `newest_first`
        says. `arguments`, `text`, `payload_contains` and `key` imply `newest_first`. `payload_previews` sets each
        execution's `payload_preview`.
        """
        wanted = execution_filter({"namespace": namespace or self.namespace, **where})
        if not wanted.namespace:
            wanted.states[:], wanted.unresolved = [execution_pb2.EXECUTION_STATE_DEAD_LETTER], True
            search = build(
                execution_pb2.ListExecutionsRequest,
                filter=wanted,
                page_size=page_size,
                payload_previews=payload_previews,
            )
            found = self._pages(lambda stubs: stubs.executions.ListExecutions, search, linearizable)
            return self._items(found, lambda page: map(_dead_letter, _reported(page, on_progress).executions))
        request = build(
            execution_pb2.ListDeadLettersRequest,
            namespace=wanted.namespace,
            page_size=page_size,
            newest_first=newest_first,
            payload_previews=payload_previews,
        )
        wanted.ClearField("namespace")
        if wanted.ListFields():
            request.filter.CopyFrom(wanted)
        pages = self._pages(lambda stubs: stubs.executions.ListDeadLetters, request, linearizable)
        return self._items(
            pages, lambda page: map(convert.dead_letter_value, _reported(page, on_progress).dead_letters)
        )

    async def failures(
        self,
        *,
        limit: int | None = None,
        count_up_to: int = 100_000,
        linearizable: bool = False,
        on_progress: OnProgress | None = None,
        **where: Unpack[ExecutionFilter],
    ) -> Failures:
        """Groups failures by task and cause, and counts them.

        Without a `state` filter, it covers executions that are waiting for a retry and dead letters that can be
        replayed.

        `limit` asks for only the largest groups. The node then counts all failures, if the limit is at most 1,000 and
        the filter has only a namespace, queue, handler, group and times. Otherwise the call counts from the newest
        failure backwards, one page at a time, and stops after the page on which the total reaches `count_up_to`.
        """
        for field, number in (("count_up_to", count_up_to), ("limit", 1 if limit is None else limit)):
            if not isinstance(number, int) or number < 1:
                raise InvalidField("must be a positive integer", field=field)
        request = execution_pb2.ListFailureGroupsRequest(filter=execution_filter(where, self.namespace))
        if limit and limit <= _MAX_RANKED:
            request.ranked, request.page_size = True, max(limit, _GROUPS_PER_PAGE)
        groups: dict[str, FailureGroup] = {}
        while count_up_to > 0:
            request.read.CopyFrom(self._read(linearizable))
            page = await self._call(lambda stubs: stubs.executions.ListFailureGroups, request)
            if page.HasField("totals"):
                page = await self._whole_ranking(request, page, on_progress)
                ranked = tuple(map(group_value, page.groups[:limit]))
                return Failures(groups=ranked, complete=not page.totals.uncounted, group_count=page.totals.groups)
            for group in map(group_value, _reported(page, on_progress).groups):
                groups[group.id] = _sum(groups[group.id], group) if group.id in groups else group
                count_up_to -= group.count
            request.page_token, request.ranked = page.next_page_token, False
            if not request.page_token:
                break
        largest_first = sorted(groups.values(), key=lambda group: (group.is_minor, -group.count))
        return Failures(groups=tuple(largest_first[:limit]), complete=not request.page_token, group_count=len(groups))

    async def _whole_ranking(
        self,
        request: execution_pb2.ListFailureGroupsRequest,
        page: execution_pb2.ListFailureGroupsResponse,
        on_progress: OnProgress | None,
    ) -> execution_pb2.ListFailureGroupsResponse:
        """Asks again until the node has read all failures, or until they arrive faster than it reads them."""
        request.read.CopyFrom(job_pb2.ReadOptions(min_index=page.index))
        at_first = least = page.totals.uncounted
        while 0 < page.totals.uncounted <= least:
            least = page.totals.uncounted
            if on_progress is not None:
                on_progress(1 - least / at_first)
            await asyncio.sleep(_RANKING_POLL_S)
            later = await self._call(lambda stubs: stubs.executions.ListFailureGroups, request)
            if not later.HasField("totals"):
                break
            page = later
        return page


def _reported(page: Searched, on_progress: OnProgress | None) -> Searched:
    if on_progress is not None and page.HasField("progress"):
        on_progress(page.progress.fraction)
    return page


def _dead_letter(message: execution_pb2.Execution) -> DeadLetter:
    one = convert.execution_value(message)
    return DeadLetter(
        execution=one, namespace=one.namespace, handler=one.handler, job_name=one.job_name, dead_time=one.change_time
    )


def _sum(newer: FailureGroup, older: FailureGroup) -> FailureGroup:
    workers = Counter({one.name: one.count for one in newer.workers})
    workers.update({one.name: one.count for one in older.workers})
    return replace(
        newer,
        workers=tuple(FailedWorker(name=name, count=count) for name, count in workers.most_common(_MAX_NAMED)),
        worker_count=max(newer.worker_count, older.worker_count, len(workers)),
        count=newer.count + older.count,
        dead_letters=newer.dead_letters + older.dead_letters,
        first_time=min(newer.first_time, older.first_time),
        last_time=max(newer.last_time, older.last_time),
        handlers=tuple(dict.fromkeys(newer.handlers + older.handlers))[:_MAX_NAMED],
        steps=tuple(dict.fromkeys(newer.steps + older.steps))[:_MAX_NAMED],
    )
