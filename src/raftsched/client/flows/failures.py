"""Decides which failures of steps and children a run has gone past without handling them (J9 to J11, J15)."""

import asyncio
import sys
from collections.abc import Container, Iterator
from typing import NamedTuple

from raftsched.client.flows.journal import Identity


class _Failure(NamedTuple):
    """An error that the SDK has raised in the handler. A wait's failure has neither a step nor a spawn."""

    error: BaseException
    # `Failures.calls` at that time.
    calls: int
    step: str = ""
    spawn: int = 0
    is_concurrent: bool = False
    is_remembered: bool = False
    # Whether the step's retry policy has allowed no further try.
    is_last_try: bool = False


class Failures:
    """The failures that one run has met. It does no I/O."""

    def __init__(self) -> None:
        # The number of steps, spawns, waits and cancels that the run has begun.
        self.calls = 0
        # The ids of the errors in whose `except` or `finally` blocks the handler has begun a call.
        self._caught: set[int] = set()
        # By the error's id, since an exception need not be hashable.
        self._raised: dict[int, _Failure] = {}
        # The steps and waits whose latest calls have failed or timed out, by their descriptions.
        self._latest: dict[str, _Failure] = {}
        self.has_step_snoozed = False
        # Whether a step has had a retryable error in its last try.
        self.has_used_up_tries = False

    def begin_call(self) -> None:
        self.calls += 1
        if self._raised:
            self._caught.update(id(one.error) for one in self._sources(sys.exception()))

    def add_step(
        self,
        error: BaseException,
        call: Identity,
        *,
        is_concurrent: bool,
        is_remembered: bool,
        is_last_try: bool = False,
    ) -> None:
        failure = _Failure(error, self.calls, call.name, 0, is_concurrent, is_remembered, is_last_try)
        self._raised[id(error)] = self._latest[str(call)] = failure

    def add_child(self, error: BaseException, spawn: int) -> None:
        self._raised[id(error)] = _Failure(error, self.calls, spawn=spawn)

    def add_timeout(self, error: BaseException, call: Identity, *, is_remembered: bool) -> None:
        self._raised[id(error)] = self._latest[str(call)] = _Failure(error, self.calls, is_remembered=is_remembered)

    def add_failed_wait(self, error: BaseException, call: Identity, *, is_remembered: bool) -> None:
        """Notes that a wait raises a child's failure. `add_child` has the error itself."""
        self._latest[str(call)] = _Failure(error, self.calls, is_remembered=is_remembered)

    def supersede(self, call: Identity) -> None:
        """Notes that a step has succeeded, or that a wait has ended in time."""
        if self._latest:
            self._latest.pop(str(call), None)

    def unhandled(self, error: BaseException) -> tuple[set[str], set[int]]:
        """Returns the steps and spawns to name if the handler ends with this error."""
        sources = [one for one in self._sources(error) if not self._has_gone_past(one)]
        if any(one.is_concurrent for one in sources):
            # A TaskGroup cancels the steps beside one that fails. They must run again together with it.
            cancelled = (one for one in self._latest.values() if isinstance(one.error, asyncio.CancelledError))
            sources = [*sources, *(one for one in cancelled if any(one.calls == source.calls for source in sources))]
        return {one.step for one in sources if one.step}, {one.spawn for one in sources if one.spawn}

    def last_steps(self, *, is_journal_ahead: bool) -> set[str]:
        """Returns the failed steps after which no run has made a call. An earlier run may have got further."""
        last = (one for one in self._latest.values() if one.step and one.calls == self.calls)
        return {one.step for one in last if not (one.is_remembered and is_journal_ahead)}

    def final_failure(self, reopened_steps: set[str]) -> str | None:
        """Describes a call that will fail again in every later run, if there is one."""
        for call, failure in reversed(self._latest.items()):
            if (failure.is_remembered or failure.calls < self.calls) and failure.step not in reopened_steps:
                return call
        return None

    def why_final(self, error: BaseException, reopened_steps: set[str]) -> str | None:
        """Says why the job's policy must not retry a handler that ends with this error, if it must not (J14, J15)."""

        def is_final(one: _Failure) -> bool:
            return one.step not in reopened_steps and (one.is_remembered or one.calls < self.calls)

        called_again = [one for one in self._latest.values() if one.step and not is_final(one)]
        if ended := next((one for one in called_again if one.is_last_try), None):
            return f"the retry policy of the step {ended.step!r} allows no further try"
        # A retry is of use if it calls any other failed step again, such as a compensation that has timed out.
        sources = self._sources(error)
        if sources and not called_again and all(one.step and is_final(one) for one in sources):
            return f"this error of the step {sources[0].step!r} is final, because the handler went on after it"
        return None

    def _has_gone_past(self, failure: _Failure) -> bool:
        if failure.is_concurrent:
            return id(failure.error) in self._caught or (failure.is_last_try and failure.calls < self.calls)
        return not failure.spawn or failure.calls < self.calls

    def _sources(self, error: BaseException | None) -> list[_Failure]:
        """Returns the outermost failures that the error is or wraps."""
        return [self._raised[one] for one in _causes(error, set(), self._raised) if one in self._raised]


def _causes(error: BaseException | None, seen: set[int], stops: Container[int] = ()) -> Iterator[int]:
    """Yields the ids of the error and of those that it wraps. It does not unwrap the errors in `stops`.

    `__context__` is no wrapping, because every error of a fallback in an `except` block has one. The exception is
    asyncio's timeout, which in early versions of Python 3.11 refers to its cancellation only in that way.
    """
    if error is None or id(error) in seen:
        return
    seen.add(id(error))
    yield id(error)
    if id(error) in stops:
        return
    yield from _causes(error.__cause__, seen, stops)
    if isinstance(error.__context__, asyncio.CancelledError):
        yield from _causes(error.__context__, seen, stops)
    for member in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        yield from _causes(member, seen, stops)
