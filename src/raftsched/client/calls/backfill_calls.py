"""Client methods for backfills, which run a recurring job for past scheduled times."""

from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from functools import partial

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, set_interval, set_time
from raftsched.client.messages.names import change_job, id_of, pages_with_predecessors
from raftsched.client.types.backfills import Backfill, BackfillPreview, backfill_value
from raftsched.v1 import backfill_pb2


class BackfillCalls(ClientPart):
    """The backfill methods of Client."""

    async def preview_backfill(
        self, job_id: int | str, start: datetime, end: datetime, *, linearizable: bool = False
    ) -> BackfillPreview:
        """Counts the job's scheduled times in a range, and how many of them have run. Changes nothing.

        The range includes `start` and excludes `end`. Raises InvalidField for more than 100,000 times, JobStateForbids
        and JobNotFound.
        """
        job_id = await id_of(self, job_id, linearizable=linearizable)
        request = build(backfill_pb2.PreviewBackfillRequest, job_id=job_id, read=self._read(linearizable))
        set_time(request.start, start, "start")
        set_time(request.end, end, "end")
        response = await self._call(lambda stubs: stubs.backfills.PreviewBackfill, request)
        return BackfillPreview(total=response.total, passed_over=response.passed_over)

    async def create_backfill(
        self,
        job_id: int | str,
        start: datetime,
        end: datetime,
        *,
        interval: timedelta | float | None = None,
        priority: int = 0,
        request_id: str | None = None,
    ) -> Backfill:
        """Starts a backfill: runs the job for each scheduled time in a past range that has not run yet, oldest first.

        The runs are at least `interval` apart (1 s by default), and use `priority` instead of the job's priority. A
        scheduled time runs once, however many backfills cover it. Raises JobStateForbids while another backfill of the
        job is running, and the errors of `preview_backfill`.
        """
        request = build(backfill_pb2.CreateBackfillRequest, request_id=self._request_id(request_id))
        set_time(request.backfill.start, start, "start")
        set_time(request.backfill.end, end, "end")
        if interval is not None:
            set_interval(request.backfill.interval, interval, "interval")
        assign(request.backfill, "priority", priority)
        send = partial(self._mutate, lambda stubs: stubs.backfills.CreateBackfill)
        return backfill_value((await change_job(self, job_id, send, request, "backfill.job_id")).backfill)

    async def get_backfill(self, backfill_id: int, *, linearizable: bool = False) -> Backfill:
        """Returns the backfill with this id. Raises BackfillNotFound."""
        request = build(backfill_pb2.GetBackfillRequest, id=backfill_id, read=self._read(linearizable))
        response = await self._call(lambda stubs: stubs.backfills.GetBackfill, request)
        return backfill_value(response.backfill)

    def backfills(
        self, job_id: int | str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[Backfill]:
        """Lists a job's backfills, newest first.

        If `job_id` is a name, the list also covers earlier jobs of that name that `apply` has replaced or pruned.
        """
        request = build(backfill_pb2.ListBackfillsRequest, page_size=page_size)
        pages = pages_with_predecessors(
            self, job_id, lambda stubs: stubs.backfills.ListBackfills, request, linearizable
        )
        return self._items(pages, lambda page: map(backfill_value, page.backfills))

    async def cancel_backfill(self, backfill_id: int, *, request_id: str | None = None) -> Backfill:
        """Stops a backfill. Executions that have already fired continue. Safe to repeat. Raises BackfillNotFound."""
        request = build(backfill_pb2.CancelBackfillRequest, id=backfill_id, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.backfills.CancelBackfill, request)
        return backfill_value(response.backfill)
