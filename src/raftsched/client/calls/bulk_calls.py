"""Client methods for bulk actions, which apply one action to everything that matches a filter."""

import math
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

from raftsched.client.calls.part import ClientPart
from raftsched.client.calls.search_calls import OnProgress
from raftsched.client.messages.fields import build, member_name, require
from raftsched.client.messages.filters import bulk_filter, execution_filter, job_filter
from raftsched.client.transport import blocking
from raftsched.client.transport.failover import checked_timeout
from raftsched.client.types.bulk_actions import (
    BulkAction,
    BulkKind,
    BulkMatch,
    BulkPreview,
    BulkState,
    bulk_action_value,
)
from raftsched.v1 import bulk_pb2

_EXAMPLES = 10
_FIRST_POLL_S = 0.02
_MAX_POLL_S = 1.0
# Before these actions start, the node searches for all their items if the caller may use only some queues.
_STARTING_KINDS = (bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS, bulk_pb2.BULK_KIND_RESUME_JOBS)
# The time that such a search in payloads may take, in addition to the client's timeout.
_PAYLOAD_SEARCH_S = 600.0


class BulkCalls(ClientPart):
    """The bulk action methods of Client."""

    async def preview_bulk_action(
        self, /, kind: BulkKind, *, all: bool = False, on_progress: OnProgress | None = None, **where: Any
    ) -> BulkPreview:
        """Counts the items that `create_bulk_action` would affect now, with the same arguments. Changes nothing.

        `on_progress` is called between two pages with the fraction of the search that is done. It must not call the
        client.
        """
        request = bulk_pb2.PreviewBulkActionRequest(action=self._bulk_action(kind, where, all=all))
        count, due_jobs, counts, counted = 0, "", Counter[str](), list[str]()
        examples: tuple[int, ...] = ()
        while True:
            request.read.CopyFrom(self._read(not request.page_token))
            page = await self._call(lambda stubs: stubs.bulk.PreviewBulkAction, request)
            count, examples = count + page.count, (*examples, *page.example_ids)[:_EXAMPLES]
            due_jobs = due_jobs or page.due_jobs.SerializeToString().hex()
            counts.update({match.text: match.count for match in page.matches})
            counted.append(page.counted)
            if not page.next_page_token:
                break
            if on_progress is not None and page.HasField("progress"):
                on_progress(page.progress.fraction)
            request.page_token = page.next_page_token
        shortest = sorted(counts, key=lambda text: (len(text), text))[:_EXAMPLES]
        matches = tuple(BulkMatch(text=text, count=counts[text]) for text in shortest)
        return BulkPreview(
            count=count,
            newest_id=page.newest_id,
            example_ids=examples,
            due_jobs=due_jobs,
            matches=matches,
            counted=tuple(counted) if "" not in counted else (),
        )

    async def create_bulk_action(
        self,
        /,
        kind: BulkKind,
        *,
        all: bool = False,
        preview: BulkPreview | None = None,
        note: str = "",
        keep_progress: bool = False,
        afresh: bool = False,
        keep_journal: bool = False,
        request_id: str | None = None,
        **where: Any,
    ) -> BulkAction:
        """Starts an action on all existing items that match, and returns immediately. The cluster does the work.

        CANCEL_JOBS also selects a COMPLETED job with unlimited overlap and more than 1,000 executions, because it does
        not search that many for an unfinished one. In CANCEL_EXECUTIONS, `since` and `until` match a due run without an
        execution by its due time, or by its job's creation if that is later.

        Args:
            kind: The action.
            all: Must be True if `where` has no condition other than a namespace, as a guard against mistakes.
            preview: The result of `preview_bulk_action`. The action then affects only items that the preview has
                counted, and measures its progress against that count.
            note: For PAUSE_JOBS, the note to set on the paused jobs.
            keep_progress: For REPLAY_DEAD_LETTERS, starts each replay with the last progress of its dead letter.
            afresh: For REPLAY_DEAD_LETTERS, starts each replay with an empty journal; see `replay`.
            keep_journal: For REPLAY_DEAD_LETTERS, continues the flows whose payload has changed; see `replay`.
            where: The keywords of JobFilter or ExecutionFilter, depending on `kind`. An empty value is rejected.
        """
        action = self._bulk_action(
            kind, where, all=all, note=note, keep_progress=keep_progress, afresh=afresh, keep_journal=keep_journal
        )
        if preview is not None:
            require(preview, BulkPreview, "preview")
            action.newest_id, action.expected = preview.newest_id, preview.count
            if preview.due_jobs:
                action.due_jobs.ParseFromString(bytes.fromhex(preview.due_jobs))
        request = build(bulk_pb2.CreateBulkActionRequest, action=action, request_id=self._request_id(request_id))
        request.counted.extend(preview.counted if preview else ())
        reads_payloads = where.get("arguments") or where.get("text") or where.get("payload_contains")
        work_s = _PAYLOAD_SEARCH_S if reads_payloads and action.kind in _STARTING_KINDS else 0.0
        response = await self._mutate(lambda stubs: stubs.bulk.CreateBulkAction, request, work_s)
        return bulk_action_value(response.action)

    async def get_bulk_action(self, action_id: int, *, linearizable: bool = False) -> BulkAction:
        """Returns the bulk action with its progress. Raises BulkActionNotFound."""
        request = build(bulk_pb2.GetBulkActionRequest, id=action_id, read=self._read(linearizable))
        return bulk_action_value((await self._call(lambda stubs: stubs.bulk.GetBulkAction, request)).action)

    async def wait_bulk_action(self, action_id: int, *, timeout_s: float = math.inf) -> BulkAction:
        """Waits for the bulk action to end, and returns it.

        If `timeout_s` passes first, the returned action is still RUNNING. Raises BulkActionNotFound.
        """
        deadline_s, poll_s = blocking.now_s() + checked_timeout(timeout_s), _FIRST_POLL_S
        while True:
            action = await self.get_bulk_action(action_id, linearizable=True)
            left_s = deadline_s - blocking.now_s()
            if action.state is not BulkState.RUNNING or left_s <= 0:
                return action
            await blocking.sleep(min(poll_s, left_s))
            poll_s = min(2 * poll_s, _MAX_POLL_S)

    def bulk_actions(self, *, page_size: int = 0, linearizable: bool = False) -> AsyncIterator[BulkAction]:
        """Lists the last 1,000 bulk actions, newest first."""
        request = build(bulk_pb2.ListBulkActionsRequest, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.bulk.ListBulkActions, request, linearizable)
        return self._items(pages, lambda page: map(bulk_action_value, page.actions))

    async def cancel_bulk_action(self, action_id: int, *, request_id: str | None = None) -> BulkAction:
        """Stops a bulk action without undoing its changes so far. Safe to repeat. Raises BulkActionNotFound."""
        request = build(bulk_pb2.CancelBulkActionRequest, id=action_id, request_id=self._request_id(request_id))
        return bulk_action_value((await self._mutate(lambda stubs: stubs.bulk.CancelBulkAction, request)).action)

    def _bulk_action(self, kind: BulkKind, where: Any, **fields: Any) -> bulk_pb2.BulkAction:
        name = member_name(BulkKind, kind, "kind")
        if name.endswith("_JOBS"):
            fields["jobs"] = bulk_filter(job_filter, where, self.namespace, takes_all=fields["all"])
        else:
            fields["executions"] = bulk_filter(execution_filter, where, self.namespace, takes_all=fields["all"])
        return build(bulk_pb2.BulkAction, kind=f"BULK_KIND_{name}", **fields)
