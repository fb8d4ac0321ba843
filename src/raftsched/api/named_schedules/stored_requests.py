"""Translates the Apply requests in outbox rows that earlier releases wrote, which save or remove a named schedule.

A relay sends such a row as it is. In it, the schedule is the only job of an application that is named after a hash of
the job's name. A save applies that job, and a removal prunes the application. So a removal does not say the name, and
only a node can recover it, with NameFinder.
"""

import threading
from collections.abc import Iterator

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.core_gate import CoreGate
from raftsched.api.named_schedules.edits import Changes
from raftsched.api.named_schedules.service import NamedSchedules
from raftsched.common.schedule_owners import application_of, is_schedule_owner
from raftsched.internal.v1.command_pb2 import Once
from raftsched.model.errors import RaftschedError
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.state.rules.requests.request_ids import is_taken
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, job_table
from raftsched.store.jobs import names as job_names
from raftsched.v1 import apply_pb2, job_pb2

# The name in the removal of a schedule that does not exist. That removal only stores its request id.
_NO_SCHEDULE = "raftsched@no schedule"
_HASH_BYTES = 8
_PAIR_BYTES = _HASH_BYTES + keys.ID_BYTES


class StoredRequests:
    """Serves those requests for one node."""

    def __init__(self, gate: CoreGate, schedules: NamedSchedules) -> None:
        self._gate, self._schedules = gate, schedules
        self._finder = NameFinder()

    async def apply(self, request: apply_pb2.ApplyRequest, context: RpcContext) -> apply_pb2.ApplyResponse | None:
        """Carries out the request if it is the change of a named schedule. Otherwise returns None."""
        if not _changes_schedule(request):
            return None
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        name = request.jobs[0].name if request.jobs else await self._name_of(request.application, context)
        request_id, response = key_of(request), apply_pb2.ApplyResponse(index=self._gate.response_index)
        with self._gate.core.store.read() as view:
            if is_taken(view, Once(about=declared_keys.about_job(request.namespace, name), key=request_id)):
                # An earlier release has made the change, as an ordinary Apply.
                return response
        handler, _, own_name = name.partition("@")
        change = job_pb2.ScheduleChange(handler=handler, name=own_name, remove=True)
        if request.jobs:
            change.save.CopyFrom(request.jobs[0])
        try:
            changes = Changes(job_pb2.ChangeSchedulesRequest(namespace=request.namespace, changes=[change]))
            # The repeat of a removal may no longer find the name, so its fingerprint does not depend on that.
            fingerprint = changes.fingerprint if request.jobs else bytes(FINGERPRINT_BYTES)
            once = Once(
                about=f"apply/{request.namespace}/{request.application}", key=request_id, fingerprint=fingerprint
            )
            changed = await self._schedules.apply(changes, once, context)
        except RaftschedError as error:
            error.field = error.field.replace("changes[0].save", "jobs[0]").replace("changes[0]", "jobs[0]")
            raise
        (result,), response.index = changed.results, changed.index
        if request.jobs:
            outcome = apply_pb2.ENSURE_OUTCOME_UPDATED if result.existed else apply_pb2.ENSURE_OUTCOME_CREATED
            response.results.add(kind=apply_pb2.RESOURCE_KIND_JOB, name=name, outcome=outcome, id=result.job_id)
        elif result.existed:
            response.results.add(kind=apply_pb2.RESOURCE_KIND_JOB, name=name, outcome=apply_pb2.ENSURE_OUTCOME_PRUNED)
        return response

    async def _name_of(self, application: str, context: RpcContext) -> str:
        name = await self._gate.read(lambda view: self._finder.find(view, application), job_pb2.ReadOptions(), context)
        return name or _NO_SCHEDULE


def _changes_schedule(request: apply_pb2.ApplyRequest) -> bool:
    has_others = request.workflows or request.calendars or request.limits or request.dry_run or request.take_over
    if has_others or not is_schedule_owner(request.application) or len(request.jobs) != (not request.prune):
        return False
    return all(application_of(job.name) == request.application and "@" in job.name for job in request.jobs)


class NameFinder:
    """Finds a schedule's name by its application. It is filled at the first use, with 16 bytes for each schedule.

    A stored index would cost every save a write at a random place. Invariant: `_pairs` has the hash of the name and the
    id of each job up to `_newest` that had an "@" in its name when it was read.
    """

    def __init__(self) -> None:
        self._pairs = bytearray()
        self._newest = 0
        self._lock = threading.Lock()

    def find(self, view: View, application: str) -> str | None:
        with self._lock:
            self._catch_up(view)
            wanted, at = _hash(application), -1
            while (at := self._pairs.find(wanted, at + 1)) >= 0:
                packed_job = bytes(self._pairs[at + _HASH_BYTES : at + _PAIR_BYTES])
                job_row = None if at % _PAIR_BYTES else job_table.get_definition(view, packed_job)
                if job_row is not None and application_of(name := rows.job_name(job_row)) == application:
                    return name
        return None

    def _catch_up(self, view: View) -> None:
        """Reads the new jobs. Reads all names instead if those are fewer, or if most pairs are of deleted jobs."""
        newest, names = view.state().jobs, view.entries(view.tables.sorted_names)
        if newest <= self._newest:
            # A view that is older than the last one must not replace its pairs.
            return
        if newest - self._newest > names or len(self._pairs) > 2 * _PAIR_BYTES * names:
            self._pairs.clear()
            found: Iterator[tuple[str, bytes]] = job_names.every_name(view)
        else:
            new_jobs = job_table.scan_beyond(view, keys.pack_id(self._newest))
            found = ((rows.job_name(job_row), packed_job) for packed_job, job_row in new_jobs)
        for name, packed_job in found:
            if "@" in name:
                self._pairs += _hash(application_of(name)) + packed_job
        self._newest = newest


def _hash(application: str) -> bytes:
    return bytes.fromhex(application[-2 * _HASH_BYTES :])
