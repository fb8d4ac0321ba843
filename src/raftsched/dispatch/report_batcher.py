"""Merges the reports (Ack and Fail commands) of a node's workers while they work off a backlog.

On every node, the fixed cost of a report is about that of processing a hundred executions. So, as in a group commit,
the reports that arrive while earlier ones await the quorum are proposed together. Batches grow with the cluster's load,
and a report that finds none in flight does not wait. Each report gets the result that it would have got alone.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property

from raftsched.dispatch.worker_messages import COMPLETED_AT_ONCE, FAILED_AT_ONCE
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.results import Acknowledged, Rejected, Result
from raftsched.store.id_columns import unpack_ids

# A report waits at most this long, because the one in flight may have been lost in a change of leader. Together
# with a worker's own batching, it must stay below REPORT_GRACE_MS (state/commands/deadlines.py).
LONGEST_WAIT_S = 0.25
MAX_MERGED_BYTES = 1 << 20

OnResult = Callable[[Result], None]


@dataclass
class Report:
    """An Ack or Fail command for `ops` executions of a session. `propose` proposes any command on this node."""

    session: int
    command: command_pb2.Command
    ops: int
    on_result: OnResult
    propose: Callable[[command_pb2.Command, int, OnResult], None]

    @cached_property
    def executions(self) -> set[int]:
        ack, fail = self.command.ack, self.command.fail
        packed = [block.executions for block in ack.blocks] + [block.executions for block in fail.blocks]
        return {*unpack_ids(b"".join(packed)), *(failure.execution for failure in fail.failures)}


class ReportBatcher:
    """The reports of one node that wait to be proposed. Only the event loop uses it.

    Invariant: reports wait only while `_in_flight` is above 0, and `_timer` is set exactly while reports wait.

    Invariant: no two waiting reports name the same execution. Their order therefore does not matter, and each execution
    that a result lists as stale (its lease had ended) belongs to one report.
    """

    def __init__(self) -> None:
        # The proposed commands that have no result yet.
        self._in_flight = 0
        # The reports that will form one command, by operation ("ack" or "fail") and by `Command.session`. That field is
        # 0 unless the worker's grant is restricted to a namespace or to certain queues.
        self._waiting: dict[tuple[str | None, int], list[Report]] = {}
        # The sessions, the executions and the size of all waiting reports, and how many executions have failed.
        self._sessions: set[int] = set()
        self._executions: set[int] = set()
        self._bytes = self._failures = 0
        self._timer: asyncio.TimerHandle | None = None

    def add(self, report: Report) -> None:
        if not self._in_flight:
            self._propose([report])
            return
        size_bytes, failures = report.command.ByteSize(), report.ops if report.command.HasField("fail") else 0
        if (
            len(self._executions) + report.ops > COMPLETED_AT_ONCE
            or self._failures + failures > FAILED_AT_ONCE
            or self._bytes + size_bytes > MAX_MERGED_BYTES
            or not self._executions.isdisjoint(report.executions)
        ):
            self._flush()
        self._waiting.setdefault((report.command.WhichOneof("op"), report.command.session), []).append(report)
        self._sessions.add(report.session)
        self._executions |= report.executions
        self._bytes += size_bytes
        self._failures += failures
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LONGEST_WAIT_S, self._flush)

    def flush_for(self, session: int) -> None:
        """Proposes a session's waiting reports, so that its next command, such as CloseSession, follows them."""
        if session in self._sessions:
            self._flush()

    def _flush(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        waiting, self._waiting, self._timer = self._waiting, {}, None
        self._sessions, self._executions, self._bytes, self._failures = set(), set(), 0, 0
        for reports in waiting.values():
            self._propose(reports)

    def _propose(self, reports: Sequence[Report]) -> None:
        def on_result(result: Result) -> None:
            self._in_flight -= 1
            for report in reports:
                if len(reports) > 1 and isinstance(result, Rejected) and isinstance(result.error, InvalidField):
                    # The merged command has changed nothing. Each report is proposed again alone, so that only the
                    # worker whose report is invalid gets the error.
                    self._propose([report])
                elif isinstance(result, Acknowledged):
                    report.on_result(Acknowledged([stale for stale in result.stale if stale in report.executions]))
                else:
                    report.on_result(result)
            if not self._in_flight:
                self._flush()

        merged = reports[0].command
        if len(reports) > 1:
            merged = command_pb2.Command()
            for report in reports:
                merged.MergeFrom(report.command)
        self._in_flight += 1
        reports[0].propose(merged, sum(report.ops for report in reports), on_result)
