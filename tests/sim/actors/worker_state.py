"""The state of a simulated worker: leased executions, their results, and its streams to the nodes."""

from dataclasses import dataclass, field

from raftsched.v1 import execution_pb2, worker_pb2
from tests.checker import Run
from tests.sim.checks.warning_watch import has_warning, warning_of
from tests.sim.world.network import Connection
from tests.sim.world.node import SimNode


@dataclass(slots=True, eq=False)
class LeasedExecution:
    """An execution that a worker has leased under a fencing token."""

    token: int
    execution: int
    job_id: int
    scheduled_for_ms: int
    attempt: int
    handler: str
    tenant: str
    payload: str
    max_attempts: int
    started_ms: int = 0
    worker_started_ms: int = 0
    has_begun: bool = False
    is_over: bool = False
    # The ids of its upstream executions.
    upstreams: list[int] = field(default_factory=list)
    # For the "once" handler: whether the dedup key is completed.
    is_done: bool = False
    journal_entries: int = 0
    keeps_long_output: bool = False
    has_detailed_journals: bool = False

    @property
    def key(self) -> str:
        """The job's key in the ledger. Every payload starts with it."""
        return self.payload.partition("/")[0]

    def run(self, process: int, ended_ms: int | None, *, succeeded: bool, snoozed: bool = False) -> Run:
        """Returns the record of this attempt for the final checker."""
        return Run(
            key=self.key,
            started_ms=self.started_ms,
            ended_ms=ended_ms,
            succeeded=succeeded,
            process=process,
            scheduled_for_ms=self.scheduled_for_ms,
            attempt=self.attempt,
            execution=self.execution,
            token=self.token,
            snoozed=snoozed,
        )


@dataclass(slots=True)
class Result:
    """The outcome of an attempt. The worker keeps it until the cluster confirms it."""

    leased: LeasedExecution
    succeeded: bool
    ended_ms: int
    # The end time by the replicated clock.
    cluster_ms: int
    permanent: bool = False
    # The delay that a failure or a snooze requests before the next attempt.
    retry_after_ms: int = 0
    snoozes: bool = False
    cancels: bool = False
    error_class: str = ""
    returned: str = ""
    # A deliberate duplicate of another result. Duplicates are never resent.
    is_copy: bool = False


@dataclass(slots=True, eq=False)
class Stream:
    """A worker's stream to one node."""

    node: SimNode
    connection: Connection
    is_ready: bool = False
    # Running totals: the executions that the worker has asked for, and those that it has got.
    credit: int = 0
    received: int = 0
    pool_received: int = 0
    # Without exchanges: the credit that this stream has outstanding, including received executions that the worker has
    # no capacity for yet.
    load: int = 0
    sequence: int = 0
    # The job kinds of the latest batch.
    kinds: list[worker_pb2.JobKind] = field(default_factory=list)
    # The parts of the next exchange, and whether a timer will send them.
    parts: list[worker_pb2.WorkerMessage] = field(default_factory=list)
    has_timer: bool = False
    # The node's latest exchange interval, and when the worker sent its latest exchange.
    interval_us: int = 0
    exchanged_us: int = 0

    @property
    def unused_credit(self) -> int:
        return max(0, self.credit - self.received)


def encoding_of(execution: int) -> execution_pb2.ResultEncoding:
    """Returns the encoding that workers give this execution's result. It varies by id, so a mix-up is noticed."""
    encodings = (
        execution_pb2.RESULT_ENCODING_UNSPECIFIED,
        execution_pb2.RESULT_ENCODING_BYTES,
        execution_pb2.RESULT_ENCODING_TEXT,
    )
    return encodings[execution % len(encodings)]


def report_message(batch: list[Result], sequence: int) -> worker_pb2.WorkerMessage:
    """Builds an Ack for a batch of successes, or a Fail for a batch of failures and snoozes."""
    message = worker_pb2.WorkerMessage()
    if batch[0].succeeded:
        message.ack.sequence = sequence
        for result in batch:
            leased = result.leased
            message.ack.leases.add(
                token=leased.token,
                execution_ids=[leased.execution],
                started_ms=[max(0, leased.worker_started_ms)],
                ended_ms=[max(0, result.ended_ms)],
                results=[result.returned.encode()] if result.returned else [],
                result_encodings=[encoding_of(leased.execution)] if result.returned else [],
            )
            if leased.keeps_long_output and len(result.returned) > 500:
                # As with a command, the result repeats the end of the output, so the store shares it.
                note = message.ack.notes.add(token=leased.token, execution_id=leased.execution)
                note.output, note.output_kind = f"a line\n{result.returned}", worker_pb2.OUTPUT_KIND_FINAL
            if has_warning(leased.handler, leased.execution):
                warning = warning_of(leased.execution)
                message.ack.notes.add(token=leased.token, execution_id=leased.execution, warning=warning)
    else:
        message.fail.sequence = sequence
        for result in batch:
            message.fail.failures.add(
                token=result.leased.token,
                execution_id=result.leased.execution,
                started_ms=max(0, result.leased.worker_started_ms),
                ended_ms=max(0, result.ended_ms),
                error="failure" if result.leased.execution % 5 else "a long failure " * 50,
                permanent=result.permanent,
                retry_after_ms=result.retry_after_ms,
                snooze=result.snoozes,
                cancels=result.cancels,
                error_class=result.error_class,
            )
            note = message.fail.notes.add(
                token=result.leased.token, execution_id=result.leased.execution, output="a line"
            )
            note.progress.value = str(result.leased.token).encode()
            if result.leased.keeps_long_output:
                note.output_kind = worker_pb2.OUTPUT_KIND_DISCARD if result.snoozes else worker_pb2.OUTPUT_KIND_FINAL
                note.output_head, note.omitted_bytes = "a beginning", result.leased.execution % 3
    for leased in [one.leased for one in batch if one.leased.keeps_long_output and one.leased.execution % 7 == 0]:
        # The outcome must remove this checkpoint or prevail over it, even if the message is sent again.
        notes = message.ack.notes if message.HasField("ack") else message.fail.notes
        kind = worker_pb2.OUTPUT_KIND_CHECKPOINT
        notes.add(token=leased.token, execution_id=leased.execution, output="so far", output_kind=kind)
    return message


def executions_of(batch: worker_pb2.LeaseBatch, kinds: list[worker_pb2.JobKind]) -> list[LeasedExecution]:
    """Unpacks a lease batch into its executions, and updates `kinds`, the job kinds of its stream."""
    kinds[batch.known_kinds :] = batch.kinds
    upstreams = {one.execution_id: [up.execution_id for up in one.executions] for one in batch.upstreams}
    found = []
    for at, execution in enumerate(batch.execution_ids):
        kind = kinds[batch.kind_indexes[at] if batch.kind_indexes else 0]
        leased = LeasedExecution(
            batch.token,
            execution,
            batch.job_ids[at],
            batch.scheduled_for_ms[at],
            batch.attempts[at] if batch.attempts else 1,
            kind.handler,
            batch.tenants[at] if batch.tenants else kind.tenant,
            (batch.payloads[at] if batch.payloads else b"").decode(),
            kind.max_attempts,
            upstreams=upstreams.get(execution, []),
            journal_entries=batch.journal_entries.get(execution, 0),
            keeps_long_output=batch.keeps_long_output,
            has_detailed_journals=batch.has_detailed_journals,
        )
        found.append(leased)
    return found
