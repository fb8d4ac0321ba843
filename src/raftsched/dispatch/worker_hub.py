"""The worker streams connected to this node, by session. Lives on the asyncio loop."""

import asyncio
import itertools
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple, Protocol

from raftsched.internal.v1.command_pb2 import RelayCancel
from raftsched.state.results import LeaseEnded
from raftsched.v1 import worker_pb2

execution_log = logging.getLogger("raftsched.execution")

# A question goes over the stream that carried the lease, where it cannot overtake the lease. After this share of its
# time it goes over the other streams too, since that one may be gone.
CARRIER_ONLY_FRACTION = 0.25
# The oldest questions without an answer are forgotten beyond this number.
MAX_OPEN_QUESTIONS = 20_000


class LeasedExecution(NamedTuple):
    """An execution under one lease."""

    session: int
    execution: int
    token: int


class ConnectedStream(Protocol):
    """The hub's view of a worker's stream; `send` never waits."""

    session: int

    def send(self, message: worker_pb2.ServerMessage) -> None: ...

    def end(self) -> None: ...

    def has_carried(self, token: int) -> bool: ...


class WorkerHub:
    """Finds the streams of a session; asks workers and waits for their answers."""

    def __init__(self, relay: Callable[[RelayCancel], bool] = lambda _relayed: False) -> None:
        """`relay` has `cancel_relayed` called on the hubs of all nodes, or returns False if it cannot."""
        self._relay = relay
        self._streams: dict[int, list[ConnectedStream]] = defaultdict(list)
        # The subject of each open question, and whether its answer is relayed.
        self._questions: dict[int, tuple[LeasedExecution, bool]] = {}
        # The cancels that wait on this node.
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

    @property
    def stream_count(self) -> int:
        return sum(len(streams) for streams in self._streams.values())

    def lease_ended(self, ended: LeaseEnded) -> None:
        """Tells the worker, if it is connected here, that these executions are not its own any more."""
        execution_log.info(
            "lease ended",
            extra={
                "session": ended.session,
                "token": ended.token,
                "executions": list(ended.executions),
                "reason": worker_pb2.CancelReason.Name(ended.reason),
            },
        )
        # The newest stream: an older one may have been given up behind a firewall.
        for stream in self._streams.get(ended.session, [])[-1:]:
            for execution in ended.executions:
                stream.send(cancel_message(execution, ended.token, ended.reason))

    def session_ended(self, session: int, reason: str) -> None:
        """Ends every stream of a session that is over."""
        for stream in list(self._streams.get(session, [])):
            stream.send(worker_pb2.ServerMessage(session_lost=worker_pb2.SessionLost(reason=reason)))
            stream.end()

    def drain(self) -> None:
        """Tells every worker to expect no more from this node."""
        for streams in self._streams.values():
            for stream in streams:
                stream.send(worker_pb2.ServerMessage(drain=worker_pb2.Drain()))

    async def ask_to_drop(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """Asks the worker to drop an execution. True: dropped unbegun; False: it has begun; None: no answer."""
        leased = LeasedExecution(session, execution, token)
        response: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(leased, []).append(response)
        try:
            carriers = self._carriers(session, token)
            self._ask(leased, carriers, is_relayed=False)
            if carriers or self._relay_step(leased, RelayCancel.STEP_ASK_CARRIER):
                await asyncio.wait((response,), timeout=timeout_s * CARRIER_ONLY_FRACTION)
                timeout_s *= 1 - CARRIER_ONLY_FRACTION
            if not response.done() and self._ask_anywhere(leased):
                await asyncio.wait((response,), timeout=timeout_s)
            return response.result() if response.done() else None
        finally:
            self._waiting[leased].remove(response)
            if not self._waiting[leased]:
                del self._waiting[leased]

    def response(self, session: int, question: int, begun: bool) -> LeasedExecution | None:
        """Takes a worker's answer, and returns the question's subject. None: that session has no such question."""
        leased, is_relayed = self._questions.get(question, (None, False))
        if leased is None or leased.session != session:
            return None
        del self._questions[question]
        self._resolve(leased, dropped=not begun)
        if is_relayed:
            self._relay_step(leased, RelayCancel.STEP_BEGUN if begun else RelayCancel.STEP_DROPPED)
        return leased

    def cancel_relayed(self, relayed: RelayCancel) -> None:
        """Takes a question or an answer that some node, perhaps this one, has passed to all."""
        leased = LeasedExecution(relayed.session, relayed.execution, relayed.token)
        if relayed.step == RelayCancel.STEP_ASK_CARRIER:
            self._ask(leased, self._carriers(leased.session, leased.token), is_relayed=True)
        elif relayed.step == RelayCancel.STEP_ASK_ANY:
            self._ask(leased, self._streams.get(leased.session, []), is_relayed=True)
        else:
            self._resolve(leased, dropped=relayed.step == RelayCancel.STEP_DROPPED)

    def _carriers(self, session: int, token: int) -> list[ConnectedStream]:
        return [stream for stream in self._streams.get(session, []) if stream.has_carried(token)]

    def _ask_anywhere(self, leased: LeasedExecution) -> bool:
        """False if the worker is out of reach."""
        if self._relay_step(leased, RelayCancel.STEP_ASK_ANY):
            return True
        self._ask(leased, self._streams.get(leased.session, []), is_relayed=False)
        return leased.session in self._streams

    def _ask(self, leased: LeasedExecution, streams: list[ConnectedStream], *, is_relayed: bool) -> None:
        for stream in streams:
            question = next(self._next_question)
            self._questions[question] = (leased, is_relayed)
            self._questions.pop(question - MAX_OPEN_QUESTIONS, None)
            stream.send(cancel_message(leased.execution, leased.token, worker_pb2.CANCEL_REASON_REQUESTED, question))

    def _relay_step(self, leased: LeasedExecution, step: RelayCancel.Step) -> bool:
        return self._relay(
            RelayCancel(step=step, session=leased.session, execution=leased.execution, token=leased.token)
        )

    def _resolve(self, leased: LeasedExecution, *, dropped: bool) -> None:
        for response in self._waiting.get(leased, []):
            if not response.done():
                response.set_result(dropped)


def cancel_message(execution: int, token: int, reason: int, question: int = 0) -> worker_pb2.ServerMessage:
    """CancelExecution for one execution; a `question` other than 0 wants an answer."""
    cancel = worker_pb2.CancelExecution(
        execution_id=execution, token=token, question=question, reason=worker_pb2.CancelReason.Name(reason)
    )
    return worker_pb2.ServerMessage(cancel_execution=cancel)
