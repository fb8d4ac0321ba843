"""Tracks the handlers that keep their places in limits and keys after their leases have ended: rules W30 and W48."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftsched.v1 import worker_pb2


@dataclass(slots=True)
class _Stopping:
    # Whether the cluster expects a Release. It does not if the handler ends before its timeout is reported.
    is_awaited: bool
    is_running: bool = True
    # Whether a failure with `still_runs` is unconfirmed. A Release that overtook it would undo the attempt.
    awaits_confirm: bool = False


class StoppingHandlers:
    """The stopping handlers of one session, by (fencing token, execution id). Only the event loop uses it.

    Invariant: every entry is running or awaits a Confirm. `release` is called when an awaited one is removed.
    """

    def __init__(self, release: Callable[[int, Sequence[int]], None]) -> None:
        self._release = release
        self._handlers: dict[tuple[int, int], _Stopping] = {}

    def __contains__(self, attempt: tuple[int, int]) -> bool:
        return attempt in self._handlers

    def tokens(self) -> set[int]:
        """Any thread may call this."""
        return {token for token, _ in list(self._handlers)}

    def add(self, token: int, execution_id: int, *, is_awaited: bool) -> None:
        self._handlers[token, execution_id] = _Stopping(is_awaited)

    def clear(self) -> None:
        self._handlers.clear()

    def flag(self, fail: worker_pb2.Fail) -> None:
        """Sets `still_runs` in a message that is about to be sent."""
        for failure in fail.failures if self._handlers else ():
            if handler := self._handlers.get((failure.token, failure.execution_id)):
                failure.still_runs = handler.is_awaited = handler.awaits_confirm = True

    def confirmed(self, fail: worker_pb2.Fail) -> None:
        for failure in fail.failures if self._handlers else ():
            if handler := self._handlers.get((failure.token, failure.execution_id)):
                handler.awaits_confirm = False
                self._remove_if_done(failure.token, failure.execution_id)

    def ended(self, token: int, execution_id: int) -> None:
        """Call it when any stopped handler has returned."""
        if handler := self._handlers.get((token, execution_id)):
            handler.is_running = False
            self._remove_if_done(token, execution_id)

    def _remove_if_done(self, token: int, execution_id: int) -> None:
        handler = self._handlers[token, execution_id]
        if not (handler.is_running or handler.awaits_confirm):
            del self._handlers[token, execution_id]
            if handler.is_awaited:
                self._release(token, [execution_id])
