"""Read access to a block: the executions of one LeaseBatch message. Each handler's `Context` reads its fields here."""

from collections.abc import Mapping, Sequence
from functools import cached_property

from raftsched.client.attempt.dedup import Calls
from raftsched.client.attempt.draining import Draining
from raftsched.v1 import worker_pb2


class LeaseBlock:
    """The columns of one LeaseBatch, indexed by an execution's position in the block.

    Columns that most handlers need are copied into lists up front, and the others on first use. `settings` has the sets
    of job settings that many executions share, such as the handler, the queue and the run timeout. `settings_indexes`
    has each execution's index into `settings`, or is empty if all use index 0. An empty `payloads` means no payloads.

    Pass `settings` if the batch refers to settings of earlier batches (`LeaseBatch.known_kinds`).
    """

    def __init__(
        self,
        batch: worker_pb2.LeaseBatch,
        *,
        received_ms: int,
        settings: Mapping[int, worker_pb2.JobKind] | None = None,
    ) -> None:
        self.batch = batch
        self.token = batch.token
        self.ids = batch.execution_ids[:]
        self.count = len(self.ids)
        self.settings = settings or dict(enumerate(batch.kinds))
        self.settings_indexes = batch.kind_indexes[:]
        self.payloads = batch.payloads[:]
        # The ids of the executions whose journals have entries.
        self.journaled = frozenset(batch.journal_entries)
        # When the block arrived, by the wall clock.
        self.received_ms = received_ms
        self.calls: Calls | None = None
        self._upstreams: dict[int, Sequence[worker_pb2.UpstreamExecution]] | None = None
        self._traces: dict[int, worker_pb2.TraceContext] | None = None

    @cached_property
    def job_ids(self) -> list[int]:
        return self.batch.job_ids[:]

    @cached_property
    def scheduled_for_ms(self) -> list[int]:
        return self.batch.scheduled_for_ms[:]

    @cached_property
    def attempts(self) -> list[int]:
        """The attempt number of each execution; empty if all are first attempts."""
        return self.batch.attempts[:]

    @cached_property
    def draining(self) -> Draining:
        """The worker's drain signal, which the worker assigns. Without a worker, it is never set."""
        return Draining()

    def require_calls(self) -> Calls:
        """Returns the interface for calls to the cluster.

        Raises RuntimeError if the block does not belong to a worker.
        """
        if self.calls is None:
            raise RuntimeError("this execution belongs to no worker, so it cannot reach the cluster")
        return self.calls

    def settings_of(self, index: int) -> worker_pb2.JobKind:
        return self.settings[self.settings_indexes[index] if self.settings_indexes else 0]

    def tenant(self, index: int) -> str:
        tenants = self.batch.tenants
        return tenants[index] if tenants else self.settings_of(index).tenant

    def trace(self, index: int) -> worker_pb2.TraceContext | None:
        """Returns the trace context of the call that caused this execution, or None.

        A trace context lists the executions that it applies to. The returned one lists only this execution.
        """
        if self._traces is None:
            self._traces = {number: found for found in self.batch.traces for number in found.execution_ids}
        if (found := self._traces.get(self.ids[index])) is None:
            return None
        return worker_pb2.TraceContext(
            execution_ids=[self.ids[index]],
            traceparent=found.traceparent,
            tracestate=found.tracestate,
            is_link=found.is_link,
        )

    def single(self, index: int) -> worker_pb2.LeaseBatch:
        """Returns a LeaseBatch with only this execution, for a handler process or a span."""
        batch = self.batch
        return worker_pb2.LeaseBatch(
            token=self.token,
            execution_ids=[self.ids[index]],
            job_ids=[batch.job_ids[index]],
            scheduled_for_ms=[batch.scheduled_for_ms[index]],
            attempts=[batch.attempts[index]] if batch.attempts else [],
            kinds=[self.settings_of(index)],
            tenants=batch.tenants[index : index + 1],
            payloads=[self.payloads[index]] if self.payloads else [],
            traces=[trace] if (trace := self.trace(index)) else [],
            upstreams=[found for found in batch.upstreams if found.execution_id == self.ids[index]],
            progress={self.ids[index]: report} if (report := batch.progress.get(self.ids[index])) else {},
            journal_entries={self.ids[index]: count} if (count := batch.journal_entries.get(self.ids[index])) else {},
            rounds={self.ids[index]: number} if (number := batch.rounds.get(self.ids[index])) else {},
            with_cleanups=[self.ids[index]] if self.ids[index] in batch.with_cleanups else [],
        )

    def upstreams(self, index: int) -> Sequence[worker_pb2.UpstreamExecution]:
        """Returns an execution's upstreams: first those that have an execution, then the others."""
        if self._upstreams is None:
            self._upstreams = {found.execution_id: [*found.executions, *found.others] for found in self.batch.upstreams}
        return self._upstreams.get(self.ids[index], ())
