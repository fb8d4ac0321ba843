"""The bulk actions that simulated clients start, repeat and cancel. bulk_watch.py checks their steps."""

from raftsched.model.bulk_kinds import ON_EXECUTIONS
from raftsched.model.errors import JobNotFound, UnknownName
from raftsched.v1 import bulk_pb2
from tests.sim.actors.handlers import HANDLERS
from tests.sim.actors.lifecycle_calls import LifecycleCalls
from tests.sim.world.timeline import Violation


class BulkCalls(LifecycleCalls):
    """The mixin of SimClient that starts bulk actions."""

    async def _act_in_bulk(self) -> None:
        action = self._drawn_action()
        asked = bulk_pb2.PreviewBulkActionRequest(action=action)
        self._requests += 1
        try:
            preview = await self._call("PreviewBulkAction", asked)
            action.newest_id = preview.newest_id
            if action.kind == bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS:
                if preview.count > len(preview.example_ids):
                    return
                self._ledger.cancels_asked.update(preview.example_ids)
            elif action.kind not in ON_EXECUTIONS:
                self._excuse_jobs(action)
            request = bulk_pb2.CreateBulkActionRequest(action=action, request_id=f"{self.number}-b{self._requests}")
            if preview.counted and not preview.next_page_token and self._rng.random() < 0.7:
                request.counted.append(preview.counted)
            created = await self._call("CreateBulkAction", request)
        except (UnknownName, JobNotFound):
            return
        self._record_confirmation(created.index, "bulk actions")
        if self._rng.random() < 0.2:
            await self._call("CancelBulkAction", bulk_pb2.CancelBulkActionRequest(id=created.action.id))
        elif self._tries == 1 and (await self._call("CreateBulkAction", request)).action.id != created.action.id:
            raise Violation(f"request {request.request_id} has started two bulk actions")

    def _drawn_action(self) -> bulk_pb2.BulkAction:
        action = bulk_pb2.BulkAction(kind=self._rng.choice(bulk_pb2.BulkKind.keys()[1:]))
        if action.kind in ON_EXECUTIONS:
            action.executions.namespace, action.executions.handler = "*", self._rng.choice(HANDLERS)
        else:
            # Few jobs have names. Bulk actions spare the unnamed jobs, so the strict final accounting still covers
            # those.
            action.jobs.namespace, action.jobs.name_contains = "*", "name-"
        return action

    def _excuse_jobs(self, action: bulk_pb2.BulkAction) -> None:
        for record in self._ledger.jobs.values():
            if not record.name:
                continue
            record.is_pause_asked |= action.kind == bulk_pb2.BULK_KIND_PAUSE_JOBS
            record.is_delete_asked |= action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS
            ends_it = action.kind in (bulk_pb2.BULK_KIND_CANCEL_JOBS, bulk_pb2.BULK_KIND_DELETE_JOBS)
            if ends_it and record.cancel_asked_ms is None:
                record.cancel_asked_ms = self._cluster_ms()
