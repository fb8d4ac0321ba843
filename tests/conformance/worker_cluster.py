"""Scripted fake nodes, with the suite's program as their worker."""

import asyncio
import contextlib
import functools
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc.aio

from raftsched.dispatch import worker_messages
from raftsched.v1 import dedup_pb2_grpc, worker_pb2
from tests.conformance.running import Program
from tests.conformance.scripted_claims import ScriptedClaims
from tests.unit.client.scripted_cluster import LEASE_FEATURES, Connection, Entry, ScriptedCluster, ScriptedNode
from tests.waiting import DEADLINE_S

SLOTS = 4
# This is shorter than any test's heartbeat interval.
_BURST_S = 0.1


class WorkerCluster(ScriptedCluster):
    """Scripted nodes with one worker."""

    program: Program
    # The handler `hold` runs until this file exists.
    gate: Path
    _burst_ends_s = 0.0
    # The executions that `_begin` has replaced by others.
    _replaced: frozenset[int] = frozenset()

    @functools.cached_property
    def claims(self) -> ScriptedClaims:
        return ScriptedClaims()

    def add_services(self, server: grpc.aio.Server, node: ScriptedNode) -> None:
        dedup_pb2_grpc.add_DedupServiceServicer_to_server(self.claims.at(node.number), server)

    async def __aexit__(self, *exception: object) -> None:
        """Raises ProtocolViolation if the worker has sent a report that a real node would refuse."""
        await super().__aexit__(*exception)
        for kinds in (kinds for node in self.nodes for kinds in node.exchanges):
            assert 1 <= len(kinds) <= 1_000
            assert not {"hello", "exchange"} & set(kinds)
        for ack in self.all_messages("ack"):
            worker_messages.ack_commands(ack)
            worker_messages.note_commands(ack.notes, "ack.notes")
        for fail in self.all_messages("fail"):
            worker_messages.fail_commands(fail)
            worker_messages.note_commands(fail.notes, "fail.notes")
        for started in self.all_messages("started"):
            worker_messages.started_command(started)
        for release in self.all_messages("release"):
            worker_messages.release_command(release)

    def offer(self, handler: str, payload: bytes = b"", count: int = 1, **kind: Any) -> list[Entry]:
        return self.add(handler, count, payload=payload, queue="conformance", **kind)

    async def hold(self, count: int = 1, **kind: Any) -> list[Entry]:
        """Offers executions that run until the file `gate` exists, and returns them once their handlers
        have started.
        """
        entries = self.offer("hold", bytes(self.gate), count, **kind)
        await self.until(lambda: all(map(self.begins, entries)))
        return entries

    async def begin_in_time(self, handler: str, payload: bytes = b"", *, run_timeout_ms: int) -> Entry:
        """Offers an execution with a short run timeout, and returns it once its handler has started."""
        return await self._begin("begin", handler, payload, run_timeout_ms)

    async def _begin(self, word: str, handler: str, payload: bytes, run_timeout_ms: int) -> Entry:
        """Offers an execution, and returns it once its handler has printed the word.

        If the worker stalls, the run timeout may pass before that. The execution is then replaced by a new one.
        """
        [entry] = self.offer(handler, payload, run_timeout_ms=run_timeout_ms)

        def has_printed() -> bool:
            return f"{word} {entry.id}" in self.program.lines

        def has_timed_out() -> bool:
            failure = self.failures().get(entry.id)
            return failure is not None and failure.error_class == "raftsched.RunTimeout" and not failure.still_runs

        await self.until(lambda: has_printed() or has_timed_out())
        if not has_printed():
            # The failure may have overtaken the line.
            await self.round_trip(self.home)
        if has_printed():
            return entry
        self._replaced |= {entry.id}
        return await self._begin(word, handler, payload, run_timeout_ms)

    async def write(
        self, *parts: str, handler: str = "write", waits: bool = False, run_timeout_ms: int = 0, **order: object
    ) -> Entry:
        """Offers an execution that writes output, and returns it once it has written the parts."""
        order = {"parts": parts, "gate": str(self.gate) if waits else "", "last": "", "then": "fail", **order}
        return await self._begin("wrote", handler, json.dumps(order, ensure_ascii=False).encode(), run_timeout_ms)

    async def read_output(
        self, entry: Entry, *, stream: int = 0, token: int = 0, max_bytes: int = 64 << 10, **request: Any
    ) -> worker_pb2.OutputChunk:
        connection = self.connections[stream]
        number = len(self.all_messages("output_chunk")) + 1
        connection.send(
            output_request=worker_pb2.OutputRequest(
                request=number, token=token or entry.token, execution_id=entry.id, max_bytes=max_bytes, **request
            )
        )
        await self.until(lambda: number in [chunk.request for chunk in connection.node.messages("output_chunk")])
        return connection.node.messages("output_chunk")[-1]

    async def first_output(self, entry: Entry) -> worker_pb2.OutputChunk:
        """Asks until the output is known. A worker's threads may learn of it after the handler has printed `wrote`."""
        async with asyncio.timeout(DEADLINE_S):
            while not (chunk := await self.read_output(entry)).is_known:
                pass
        return chunk

    def output_notes(self, entry: Entry, *kinds: int) -> list[worker_pb2.Note]:
        """Returns the execution's notes about its output, of these kinds or of any, in the order of sending."""
        reports = sorted([*self.all_messages("ack"), *self.all_messages("fail")], key=lambda report: report.sequence)
        notes = (note for report in reports for note in report.notes if note.execution_id == entry.id)
        return [note for note in notes if (note.output_kind in kinds if kinds else note.output or note.output_kind)]

    def begins(self, entry: Entry) -> int:
        return self.program.lines.count(f"begin {entry.id}")

    async def stopped(self, entry: Entry, reason: str) -> None:
        await self.until(lambda: f"stopped {entry.id} {reason}" in self.program.lines)

    async def succeed_once(self, entries: list[Entry]) -> None:
        await self.until(lambda: self.states(entries) == {"SUCCEEDED"} and all(map(self.begins, entries)))
        assert [self.begins(entry) for entry in entries] == [1] * len(entries)

    def lease_only_at(self, chosen: ScriptedNode | None) -> None:
        for node in self.nodes:
            node.idle = node is not chosen

    @property
    def home(self) -> Connection:
        """The stream that rule W46 selects while all connected nodes are healthy."""
        return self.connections[self.connections[0].session % len(self.connections)]

    def has_initial_credit(self) -> bool:
        """Whether a new worker has divided its credit by rule W46. Until then, credit moves as streams connect."""
        others = [one for one in self.connections if one is not self.home]
        total = sum(one.credit for one in self.connections)
        return total == SLOTS and all(one.credit == 1 for one in others)

    def with_credit(self) -> Connection:
        """Returns the home, and stops all other nodes from leasing."""
        self.lease_only_at(self.home.node)
        return self.home

    async def round_trip(self, stream: Connection) -> None:
        """Returns once the worker has read everything sent on the stream, including the node's current interval."""
        before = len(stream.node.messages("receipt"))
        stream.send(
            lease_batch=worker_pb2.LeaseBatch(
                token=5, wants_receipt=True, known_kinds=len(stream.kinds), **LEASE_FEATURES
            )
        )
        await self.until(lambda: len(stream.node.messages("receipt")) > before)

    def cancel(
        self, entry: Entry, reason: str = "REQUESTED", question: int = 0, token: int = 0, *, awaits_stop: bool = False
    ) -> None:
        order = worker_pb2.CancelExecution(
            execution_id=entry.id,
            token=token or entry.token,
            question=question,
            reason=f"CANCEL_REASON_{reason}",
            awaits_stop=awaits_stop,
        )
        self.connections[0].send(cancel_execution=order)

    async def has_begun(self, entry: Entry, token: int = 0) -> bool:
        question = len(self.cancel_answers) + 1
        self.cancel(entry, question=question, token=token)
        await self.until(lambda: len(self.cancel_answers) == question)
        assert self.cancel_answers[-1].question == question
        return self.cancel_answers[-1].begun

    async def heartbeats(self, count: int) -> None:
        before = len(self.all_messages("heartbeat"))
        await self.until(lambda: len(self.all_messages("heartbeat")) >= before + count)

    def results(self) -> dict[int, bytes]:
        found = {}
        for lease in (lease for ack in self.all_messages("ack") for lease in ack.leases):
            assert len(lease.started_ms) == len(lease.ended_ms) == len(lease.execution_ids)
            found.update(zip(lease.execution_ids, lease.results or [b""] * len(lease.execution_ids), strict=True))
        return found

    async def failure_of(self, entry: Entry) -> worker_pb2.Failure:
        await self.until(lambda: entry.id in self.failures())
        return self.failures()[entry.id]

    def failures(self) -> dict[int, worker_pb2.Failure]:
        failures = (failure for fail in self.all_messages("fail") for failure in fail.failures)
        return {failure.execution_id: failure for failure in failures if failure.execution_id not in self._replaced}

    def _requeue_unlisted(self, session: int, tokens: list[int]) -> None:
        """Counts a burst of heartbeats as one. They pile up while this process stalls, and predate its next lease."""
        if (now_s := time.monotonic()) >= self._burst_ends_s:
            self._burst_ends_s = now_s + _BURST_S
            super()._requeue_unlisted(session, tokens)


StartCluster = Callable[..., contextlib.AbstractAsyncContextManager[WorkerCluster]]
