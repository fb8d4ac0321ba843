"""The registry of the worker streams that are connected to this node, by session.

It notifies workers when their leases or sessions end. It also carries out the cancel of a leased execution: it sends
the worker a *question*, a numbered request to drop the execution, and the worker responds whether the handler had
begun. If the worker is connected to another node, question and response are relayed through the Raft log.

It is used only on the event loop.
"""

import asyncio
import itertools
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple, Protocol

from raftsched.dispatch.failure_log import FailureLog
from raftsched.dispatch.fragments import UploadBudget
from raftsched.dispatch.output_channel import OutputChannel
from raftsched.internal.v1.command_pb2 import RelayCancel
from raftsched.state.results import LeaseEnded
from raftsched.v1 import worker_pb2

execution_log = logging.getLogger("raftsched.execution")

# A question first goes only over the *carrier*, the stream that delivered the lease. On another stream it could arrive
# before the lease itself. After this fraction of the timeout it also goes over the session's other streams, since the
# carrier may be dead.
CARRIER_ONLY_FRACTION = 0.25
# A question that has no response is forgotten after this many newer ones.
MAX_OPEN_QUESTIONS = 20_000
# The most sessions that a node opens at a time. When a whole fleet connects, each log entry admits this many workers,
# so the admission slows down as the node gets busy.
OPENED_AT_ONCE = 100


class LeasedExecution(NamedTuple):
    """Identifies an execution under one particular lease."""

    session: int
    execution: int
    token: int


class ConnectedStream(Protocol):
    """The hub's interface to a worker stream. `send` never blocks."""

    session: int
    output: OutputChannel | None

    def send(self, message: worker_pb2.ServerMessage) -> None: ...

    def end(self) -> None: ...

    def has_carried(self, token: int) -> bool: ...

    @property
    def uses_exchanges(self) -> bool: ...

    def release(self, token: int, execution: int) -> None: ...


class WorkerHub:
    """Finds the streams of a session, sends cancel questions over them, and waits for the responses.

    Each stream adds and removes itself. All fields change on the event loop.
    """

    def __init__(self, relay: Callable[[RelayCancel], None] | None = None) -> None:
        """`relay` causes `cancel_relayed` to be called on the hubs of all nodes. By default, this is the only hub."""
        self._relay = relay or self.cancel_relayed
        self.failure_log = FailureLog()
        self.upload_budget = UploadBudget()
        # A stream holds this while it opens a session. Joining one needs no command, and is never delayed.
        self.admission = asyncio.Semaphore(OPENED_AT_ONCE)
        # By session: its streams to this node, oldest first. Invariant: no list is empty.
        self._streams: dict[int, list[ConnectedStream]] = defaultdict(list)
        # By number of an open question: its execution, and whether the response must be relayed to the other nodes.
        self._questions: dict[int, tuple[LeasedExecution, bool]] = {}
        # The futures of the `ask_to_drop` calls in progress on this node. Each call removes its own.
        self._waiting: dict[LeasedExecution, list[asyncio.Future[bool]]] = {}
        self._next_question = itertools.count(1)

    def add(self, stream: ConnectedStream) -> None:
        self._streams[stream.session].append(stream)

    def remove(self, stream: ConnectedStream) -> None:
        streams = self._streams.get(stream.session, [])
        if stream in streams:
            streams.remove(stream)
        if not streams:
            self._streams.pop(stream.session, None)
        if not self._streams:
            self.failure_log.end_period()

    @property
    def stream_count(self) -> int:
        return sum(len(streams) for streams in self._streams.values())

    def newest_stream(self, session: int) -> ConnectedStream | None:
        return streams[-1] if (streams := self._streams.get(session)) else None

    def lease_ended(self, ended: LeaseEnded) -> None:
        """Notifies the worker, if it is connected to this node, that it has lost the lease on these executions."""
        execution_log.info(
            "lease ended",
            extra={
                "session": ended.session,
                "token": ended.token,
                "executions": list(ended.executions),
                "reason": worker_pb2.CancelReason.Name(ended.reason),
            },
        )
        # Only the newest stream is used, because a firewall may have silently dropped an older one.
        for stream in self._streams.get(ended.session, [])[-1:]:
            for execution in ended.executions:
                order_stop(stream, ended, execution)

    def session_ended(self, session: int, reason: str) -> None:
        """Sends SessionLost on every stream of a session that has ended, and closes them."""
        for stream in list(self._streams.get(session, [])):
            stream.send(worker_pb2.ServerMessage(session_lost=worker_pb2.SessionLost(reason=reason)))
            stream.end()

    def drain(self) -> None:
        """Notifies every worker that this node is draining, and will send no more leases."""
        for streams in self._streams.values():
            for stream in streams:
                stream.send(worker_pb2.ServerMessage(drain=worker_pb2.Drain()))

    async def ask_to_drop(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """Asks the worker to drop a leased execution.

        Returns True if it was dropped before its handler began, False if the handler has begun, and None without a
        response.
        """
        leased = LeasedExecution(session, execution, token)
        response: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(leased, []).append(response)
        try:
            carriers = self._carriers(session, token)
            self._ask(leased, carriers, is_relayed=False)
            if not carriers:
                self._relay_phase(leased, RelayCancel.PHASE_ASK_CARRIER)
            await asyncio.wait((response,), timeout=timeout_s * CARRIER_ONLY_FRACTION)
            if not response.done():
                self._relay_phase(leased, RelayCancel.PHASE_ASK_ANY)
                await asyncio.wait((response,), timeout=timeout_s * (1 - CARRIER_ONLY_FRACTION))
            return response.result() if response.done() else None
        finally:
            self._waiting[leased].remove(response)
            if not self._waiting[leased]:
                del self._waiting[leased]

    def on_response(self, session: int, question: int, begun: bool) -> LeasedExecution | None:
        """Handles a worker's response.

        Returns the execution in question, or None if the session has no such question.
        """
        leased, is_relayed = self._questions.get(question, (None, False))
        if leased is None or leased.session != session:
            return None
        del self._questions[question]
        self._resolve(leased, dropped=not begun)
        if is_relayed:
            self._relay_phase(leased, RelayCancel.PHASE_BEGUN if begun else RelayCancel.PHASE_DROPPED)
        return leased

    def cancel_relayed(self, relayed: RelayCancel) -> None:
        """Handles a question or a response that a node, possibly this one, has relayed to all nodes."""
        leased = LeasedExecution(relayed.session, relayed.execution, relayed.token)
        if relayed.phase == RelayCancel.PHASE_ASK_CARRIER:
            self._ask(leased, self._carriers(leased.session, leased.token), is_relayed=True)
        elif relayed.phase == RelayCancel.PHASE_ASK_ANY:
            self._ask(leased, self._streams.get(leased.session, []), is_relayed=True)
        else:
            self._resolve(leased, dropped=relayed.phase == RelayCancel.PHASE_DROPPED)

    def _carriers(self, session: int, token: int) -> list[ConnectedStream]:
        return [stream for stream in self._streams.get(session, []) if stream.has_carried(token)]

    def _ask(self, leased: LeasedExecution, streams: list[ConnectedStream], *, is_relayed: bool) -> None:
        for stream in streams:
            question = next(self._next_question)
            self._questions[question] = (leased, is_relayed)
            self._questions.pop(question - MAX_OPEN_QUESTIONS, None)
            stream.send(_cancel_message(leased.execution, leased.token, worker_pb2.CANCEL_REASON_REQUESTED, question))

    def _relay_phase(self, leased: LeasedExecution, phase: RelayCancel.Phase) -> None:
        self._relay(RelayCancel(phase=phase, session=leased.session, execution=leased.execution, token=leased.token))

    def _resolve(self, leased: LeasedExecution, *, dropped: bool) -> None:
        for response in self._waiting.get(leased, []):
            if not response.done():
                response.set_result(dropped)


def order_stop(stream: ConnectedStream, ended: LeaseEnded, execution: int) -> None:
    """Orders the worker to stop a handler, and to say when it has stopped if a key or a limit waits for that.

    A worker without exchanges does not know `awaits_stop`. It reports a stop only after the reason REQUESTED, so it
    gets that reason for a job key. Its handlers may rely on the reason REPLACED under an overlap policy, or on
    RUN_TIMEOUT, so then the node frees their places.
    """
    message = _cancel_message(execution, ended.token, ended.reason)
    if execution in ended.awaited:
        if stream.uses_exchanges:
            message.cancel_execution.awaits_stop = True
        elif ended.awaited[execution] and ended.reason != worker_pb2.CANCEL_REASON_RUN_TIMEOUT:
            message.cancel_execution.reason = worker_pb2.CANCEL_REASON_REQUESTED
        elif ended.reason != worker_pb2.CANCEL_REASON_REQUESTED:
            stream.release(ended.token, execution)
    stream.send(message)


def _cancel_message(execution: int, token: int, reason: int, question: int = 0) -> worker_pb2.ServerMessage:
    """Returns a CancelExecution message. A `question` other than 0 requests a response."""
    cancel = worker_pb2.CancelExecution(
        execution_id=execution, token=token, question=question, reason=worker_pb2.CancelReason.Name(reason)
    )
    return worker_pb2.ServerMessage(cancel_execution=cancel)
