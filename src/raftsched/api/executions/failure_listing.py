"""Implements ListFailureGroups: from the node's ranking if the request allows that, and otherwise by a search."""

import asyncio
from collections import Counter

from raftsched.api.executions.failure_ranking import FailureRanker
from raftsched.api.jobs.messages import execution_message, timestamp
from raftsched.api.search.filters import check_execution_filter, resolved_execution_filter
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.search.search_page import SearchPage, execution_progress
from raftsched.inputs.canonical import canonical_bytes
from raftsched.model.error_patterns import cause_line
from raftsched.model.failure_groups import GROUP_ID_LENGTH, LINE_MAX_LENGTH
from raftsched.model.transitions import IN_FLIGHT, ExecutionState
from raftsched.state.queries.executions import execution_record
from raftsched.state.queries.failure_groups import Grouper
from raftsched.state.queries.failure_table import Ranking, can_rank
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search import contents, executions
from raftsched.state.queries.search.matchers import FAILURE_COST, LOOKUP_COST
from raftsched.store import keys, rows
from raftsched.store.environment import Store, View
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.failures import Failure, failure_of, has_failing_step
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs.step_names import step_name
from raftsched.v1 import execution_pb2
from raftsched.v1.execution_pb2 import ExecutionFilter, FailureGroup, ListFailureGroupsResponse

# The most handlers, steps and workers that a group names.
_MAX_NAMED = 10
# The states in which a failure can be unresolved. A leased execution counts only while a step is being retried.
_UNRESOLVED = (
    execution_pb2.EXECUTION_STATE_FAILED,
    execution_pb2.EXECUTION_STATE_DEAD_LETTER,
    execution_pb2.EXECUTION_STATE_LEASED,
    execution_pb2.EXECUTION_STATE_RUNNING,
)


class FailureListing:
    """One response of ListFailureGroups. The constructor validates the request, and raises InvalidField."""

    def __init__(self, request: execution_pb2.ListFailureGroupsRequest) -> None:
        check_execution_filter(request.filter)
        self._request = request
        self._paging = Paging(request, Listing.FAILURE_GROUPS, canonical_bytes(request.filter))
        # Each group that the search has found, with the times and the workers of its failures, by group id.
        self._groups: dict[str, tuple[FailureGroup, list[int], Counter[str]]] = {}

    async def fetch_page(self, store: Store, ranker: FailureRanker) -> ListFailureGroupsResponse:
        """Raises UnknownName or JobNotFound if the filter names something that does not exist."""
        request = self._request
        with store.read() as view:
            wanted = resolved_execution_filter(view, request.filter)
        if request.ranked and not request.page_token and can_rank(wanted):
            ranking, table = await ranker.rank(wanted, self._paging.limit, request.read)
            # The table does not know the ids of groups that earlier releases wrote, so the search finds those.
            if ranking.groups or not wanted.failure_group:
                return ListFailureGroupsResponse(
                    groups=await asyncio.to_thread(self._ranked_groups, store, ranking),
                    index=table.index,
                    totals={"groups": ranking.group_count, "count": ranking.failures, "uncounted": table.uncounted},
                )
        return await self._search(store, wanted)

    def _ranked_groups(self, store: Store, ranking: Ranking) -> list[FailureGroup]:
        groups = []
        with store.read() as view:
            reader = ExecutionReader(view)
            for ranked in ranking.groups:
                view.pace.give_way()
                group = None
                # An execution may have changed or gone since the table was updated.
                for key, row in reader.get_many(map(keys.pack_id, ranked.newest)):
                    if group is None and (failure := failure_of(view, keys.unpack_id(key), row)):
                        group = self._new_group(view, keys.unpack_id(key), row, failure)
                    if group is not None:
                        _add_names(view, group, row)
                if group is not None:
                    group.id = f"{ranked.id:0{GROUP_ID_LENGTH}x}"
                    group.count, group.dead_letters = ranked.failures, ranked.dead_letters
                    _finish(group, ranked.first_ms, ranked.last_ms, ranked.workers, ranked.worker_count)
                    groups.append(group)
        return groups

    async def _search(self, store: Store, wanted: ExecutionFilter) -> ListFailureGroupsResponse:
        with store.read() as view:
            state = view.state()
        if not wanted.states:
            wanted.states.extend(_UNRESOLVED)
            wanted.unresolved = True
        page = SearchPage[FailureGroup, int](
            lambda view, position: executions.newest_first(view, wanted, position, only_failed=True),
            self._count,
            limit=self._paging.limit,
            match_cost=FAILURE_COST + LOOKUP_COST,
        )
        start = self._paging.position or state.executions
        following = await page.fill(store, start, on_thread=contents.reads_payloads(wanted)) or None
        for group, times_ms, workers in self._groups.values():
            group.count = len(times_ms)
            _finish(group, min(times_ms), max(times_ms), workers.most_common(_MAX_NAMED), len(workers))
        page.items.sort(key=lambda group: (group.is_minor, -group.count))
        with store.read() as view:
            return ListFailureGroupsResponse(
                groups=page.items,
                next_page_token=self._paging.token(following),
                progress=execution_progress(view, state.executions, following) if following else None,
                index=state.applied_index,
            )

    def _count(self, view: View, execution: int, execution_row: bytes) -> FailureGroup | None:
        """Adds a failed execution to its failure group. Returns the group if it is new, and None otherwise."""
        is_leased = execution_row[rows.EXECUTION_STATUS] in IN_FLIGHT
        if is_leased and not (self._request.filter.states or has_failing_step(execution_row)):
            return None
        failure = failure_of(view, execution, execution_row)
        if failure is None:
            return None
        group_id = Grouper(view).group(execution, execution_row, failure).id
        if is_new := group_id not in self._groups:
            self._groups[group_id] = self._new_group(view, execution, execution_row, failure), [], Counter()
        group, times_ms, workers = self._groups[group_id]
        times_ms.append(execution_index.change_ms(execution_row))
        if failure.worker:
            workers[failure.worker] += 1
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.DEAD_LETTER:
            group.dead_letters += not execution_index.is_resolved(execution_row)
        _add_names(view, group, execution_row)
        return group if is_new else None

    def _new_group(self, view: View, execution: int, execution_row: bytes, failure: Failure) -> FailureGroup:
        record = execution_record(view, execution, execution_row, {})
        assert record.failure is not None
        message = cause_line(failure.error).removeprefix(f"{failure.error_class}: ")
        if len(message) > LINE_MAX_LENGTH:
            message = f"{message[: LINE_MAX_LENGTH - 1]}…"
        group = FailureGroup(**record.failure._asdict(), example=execution_message(record), message=message)
        if self._request.payload_previews:
            group.example.payload_preview = contents.execution_preview(view, execution, execution_row)
        return group


def _finish(group: FailureGroup, first_ms: int, last_ms: int, workers: list[tuple[str, int]], count: int) -> None:
    group.first_time.CopyFrom(timestamp(first_ms))
    group.last_time.CopyFrom(timestamp(last_ms))
    group.worker_count = count
    for name, failures in workers:
        group.workers.add(name=name, count=failures)


def _add_names(view: View, group: FailureGroup, execution_row: bytes) -> None:
    """Adds the execution's handler and its workflow's step."""
    handler = get_profile(view, execution_row[rows.EXECUTION_PROFILE]).handler
    if len(group.handlers) < _MAX_NAMED and handler not in group.handlers:
        group.handlers.append(handler)
    if len(group.steps) >= _MAX_NAMED:
        return
    found = step_name(view, rows.number_at(execution_row, rows.EXECUTION_JOB))
    if found is not None and not any(
        (one.workflow_id, one.step) == (found.workflow, found.step) for one in group.steps
    ):
        tick = timestamp(rows.ExecutionRow.unpack(execution_row).scheduled_for_ms)
        group.steps.add(
            workflow_id=found.workflow, workflow_name=found.workflow_name, step=found.step, scheduled_for=tick
        )
