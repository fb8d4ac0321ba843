"""Decides what follows a cursor: the next part of an attempt's output, the next attempt, or a wait.

The worker and the store count the same offsets, so a viewer may change between them, and between nodes, at any byte.
"""

import asyncio
import re
import time
from enum import IntEnum
from typing import NamedTuple

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import ENDS_STREAMS, CoreGate
from raftsched.api.executions.long_polls import checked_wait_s
from raftsched.api.output.relay import OutputRelay
from raftsched.api.output.watches import POLL_S, Chunk, LiveAttempt, Watch, Watches
from raftsched.common.masking import mask_strong
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.inputs.validate import check_id
from raftsched.model.errors import ExecutionNotFound, InvalidField, NoQuorum
from raftsched.model.limits import OUTPUT_CHUNK_MAX_BYTES, OUTPUT_OFFSET_LIMIT
from raftsched.state.queries.outputs import AttemptOutput, ExecutionOutput, get_outputs
from raftsched.store import keys
from raftsched.store.executions import output_rows
from raftsched.v1 import cluster_pb2, job_pb2
from raftsched.v1.execution_pb2 import GetOutputRequest, GetOutputResponse

# How long a waiting viewer stays with a silent worker before it skips to the checkpoint, and with an ended attempt
# whose last output is missing before it goes on to the next one.
PATIENCE_S = 5.0
# A worker has long forgotten an attempt that ended this long ago.
_FORGOTTEN_AFTER_MS = 60_000
_ENDS_WAITS = ENDS_STREAMS | {cluster_pb2.NODE_HEALTH_NO_QUORUM: NoQuorum}
_CURSOR = re.compile(r"([0-9]{1,19})\.([0-9]{1,16})\.([02-5])")


class _Remark(IntEnum):
    """The numbers are part of cursors, which any node must understand."""

    NONE = 0
    UNSUPPORTED = 2
    SILENT = 3
    CHECKPOINT = 4
    NOT_KEPT = 5


_REMARKS = {
    _Remark.NONE: "",
    _Remark.UNSUPPORTED: "This worker serves no live output. If it keeps any, that appears after the attempt.",
    _Remark.SILENT: "The worker cannot be reached, so its latest output may be missing.",
    _Remark.CHECKPOINT: "The worker has sent no final output, so this ends with its last checkpoint.",
    _Remark.NOT_KEPT: "The attempt has succeeded, and no output of it is kept.",
}


class _Cursor(NamedTuple):
    """A viewer has passed all attempts with a lower token, and `offset` bytes of the attempt with this one.

    It has also seen `remark`, so a wait ends when another one applies.
    """

    token: int = 0
    offset: int = 0
    remark: _Remark = _Remark.NONE

    def __str__(self) -> str:
        return f"{self.token}.{self.offset}.{self.remark.value}"


class OutputReader:
    """Serves the calls of one node. Only the event loop uses it."""

    def __init__(self, gate: CoreGate, hub: WorkerHub) -> None:
        self._gate, self._core = gate, gate.core
        self._relay = OutputRelay(self._core, hub)
        self._watches = Watches()
        # When a waiting call has last asked for a commit of the store, by the monotonic clock.
        self._commit_s = 0.0

    async def serve(self, request: GetOutputRequest, context: RpcContext) -> GetOutputResponse:
        check_id(request.execution_id, "execution_id")
        cursor = _checked_cursor(request.cursor)
        deadline_s = time.monotonic() + checked_wait_s(request.wait, "wait", context)
        await self._gate.wait_readable(request.read, context)
        with self._watches.joined(request.execution_id) as watch:
            try:
                self._state(request, watch)
            except ExecutionNotFound:
                # This node may be behind the one that has told the caller about the execution.
                await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
            while True:
                response, moved = await self._step(request, watch, cursor)
                response.cursor = str(moved)
                has_news = response.text or response.omitted_bytes or response.is_finished
                if has_news or (response.remark and moved != cursor):
                    return response
                if response.attempt_token and moved.token > response.attempt_token:
                    cursor = moved
                    continue
                if (left_s := deadline_s - time.monotonic()) <= 0 or moved.remark != cursor.remark:
                    return response
                if error := _ENDS_WAITS.get(self._core.health):
                    raise error()
                await asyncio.sleep(min(POLL_S, left_s))
                await self._catch_up(context)

    async def _catch_up(self, context: RpcContext) -> None:
        """Makes the applied entries readable, at most once per POLL_S for all calls."""
        if (now_s := time.monotonic()) >= self._commit_s + POLL_S:
            self._commit_s = now_s
            await self._gate.wait_for_index(job_pb2.ReadOptions(min_index=self._core.machine.applied_index), context)

    def _state(self, request: GetOutputRequest, watch: Watch) -> ExecutionOutput:
        if watch.state is None or watch.state.applied_index < self._core.machine.committed_index:
            with self._core.store.read() as view:
                watch.update(request.execution_id, get_outputs(view, request.execution_id))
        assert watch.state is not None
        return watch.state

    async def _step(
        self, request: GetOutputRequest, watch: Watch, cursor: _Cursor
    ) -> tuple[GetOutputResponse, _Cursor]:
        """Reads once from the first attempt that the cursor has not passed. The response lacks its cursor."""
        state = self._state(request, watch)
        attempts = [one for one in state.attempts if request.attempt_token in (0, one.token)]
        if request.attempt_token and not attempts and not request.cursor:
            raise InvalidField("no attempt on record has this token", field="attempt_token")
        is_last = state.is_finished or bool(request.attempt_token)
        from_end = request.from_end and not request.cursor
        if not (ahead := [one for one in attempts[-1 if from_end else 0 :] if one.token >= cursor.token]):
            return GetOutputResponse(is_finished=is_last, index=state.applied_index), cursor
        attempt = ahead[0]
        offset = cursor.offset if attempt.token == cursor.token else 0
        chunk, remark, is_done = await self._read(request, attempt, watch.live.get(attempt.token), offset, from_end)
        response = GetOutputResponse(
            text=mask_strong(chunk.data.decode()),
            omitted_bytes=max(0, chunk.offset - offset),
            offset=chunk.offset,
            size=max(chunk.size, chunk.end),
            attempt=attempt.number,
            attempt_token=attempt.token,
            is_running=attempt.is_running,
            remark=_REMARKS[remark],
            is_finished=is_done and is_last and len(ahead) == 1,
            index=state.applied_index,
        )
        return response, _Cursor(attempt.token + 1) if is_done else _Cursor(attempt.token, chunk.end, remark)

    async def _read(
        self, request: GetOutputRequest, attempt: AttemptOutput, live: LiveAttempt | None, offset: int, from_end: bool
    ) -> tuple[Chunk, _Remark, bool]:
        """Returns the attempt's output from `offset` on, a remark, and whether nothing of the attempt follows."""
        waits = bool(request.wait.ToNanoseconds())
        heard = None
        if live is not None and self._may_ask(attempt, live, offset):
            heard = await live.read(self._relay, offset, from_end=from_end)
            if heard is not None and heard.size:
                is_late = not heard.has_ended and time.monotonic() >= live.ended_s + PATIENCE_S
                is_over = not attempt.is_running and (heard.has_ended or not waits)
                return heard, _Remark.NONE, is_late or (is_over and heard.end >= heard.size)
            if heard is None and waits and _may_yet_report(attempt, live):
                return Chunk(offset), _Remark.NONE, False
        stored, layout = self._read_stored(request.execution_id, attempt, offset, from_end)
        if not attempt.is_running:
            may_grow = _final_layout(attempt) and live and self._may_ask(attempt, live, stored.end)
            if stored.end < stored.size or may_grow:
                return stored, _Remark.NONE, False
            if layout is None:
                return stored, _Remark.NOT_KEPT if attempt.has_succeeded and not offset else _Remark.NONE, True
            return stored, _Remark.CHECKPOINT if layout.is_checkpoint else _Remark.NONE, True
        if heard is not None:
            return stored, _Remark.NONE, False
        if live is not None and live.is_unsupported:
            return stored, _Remark.UNSUPPORTED, False
        if waits and live is not None and stored.offset > offset and time.monotonic() < live.silent_s + PATIENCE_S:
            # The worker may be reconnecting, and then still has the output before the checkpoint.
            return Chunk(offset), _Remark.SILENT, False
        return stored, _Remark.SILENT, False

    def _may_ask(self, attempt: AttemptOutput, live: LiveAttempt, offset: int) -> bool:
        machine = self._core.machine
        if live.session not in machine.sessions:
            return False
        if attempt.is_running:
            return True
        final = _final_layout(attempt)
        # A worker sends a final note as soon as it stops a handler, and another once that has cleaned up.
        is_stored = final is not None and (offset < final.size or not live.may_exceed(final.size))
        return not is_stored and not 0 < attempt.ended_ms < machine.now_ms - _FORGOTTEN_AFTER_MS

    def _read_stored(
        self, execution: int, attempt: AttemptOutput, offset: int, from_end: bool
    ) -> tuple[Chunk, output_rows.Layout | None]:
        key = keys.attempt(keys.pack_id(execution), attempt.token)
        with self._core.store.read() as view:
            layout = output_rows.layout_of(view, key)
            # The offsets of a plain row may change until the attempt has ended.
            if layout is None or (layout.is_plain and attempt.is_running):
                return Chunk(offset), None
            if layout.is_plain and output_rows.summary(view, key).startswith(output_rows.TRUNCATION_NOTICE):
                # Nothing says where this tail begins, so a viewer of the live output may get some lines again.
                offset = 0
            if offset >= layout.size:
                return Chunk(offset), layout
            if from_end:
                return Chunk(*output_rows.read_tail(view, key, layout), layout.size), layout
            return Chunk(*output_rows.read(view, key, layout, offset, OUTPUT_CHUNK_MAX_BYTES), layout.size), layout


def _final_layout(attempt: AttemptOutput) -> output_rows.Layout | None:
    stored = attempt.stored
    return None if stored is None or stored.is_checkpoint or stored.is_plain else stored


def _may_yet_report(attempt: AttemptOutput, live: LiveAttempt) -> bool:
    """Whether the final note of an attempt that has just ended may be on its way, as it is after a run timeout."""
    has_reported = attempt.stored.is_plain if attempt.stored else attempt.has_succeeded and live.is_unsupported
    return not (attempt.is_running or has_reported) and time.monotonic() < live.ended_s + PATIENCE_S


def _checked_cursor(text: str) -> _Cursor:
    if not text:
        return _Cursor()
    if (found := _CURSOR.fullmatch(text)) is None or int(found[2]) > OUTPUT_OFFSET_LIMIT:
        raise InvalidField("must be empty, or the cursor of an earlier response", field="cursor")
    return _Cursor(int(found[1]), int(found[2]), _Remark(int(found[3])))
