"""`RetryingSteps`, through which a handler calls steps that have their own retry policy."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast, overload

from raftsched.client.attempt.dedup import BlockingCalls

if TYPE_CHECKING:
    from raftsched.client.flows.step_retries import StepPolicy
    from raftsched.client.flows.steps import Steps

P = ParamSpec("P")
R = TypeVar("R")


class RetryingSteps:
    """Calls steps with a retry policy. `Context.with_retry` returns it. Each step has all the policy's attempts."""

    def __init__(self, steps: "Steps", policy: "StepPolicy") -> None:
        self._steps = steps
        self._policy = policy

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Works like `Context.step`, but with this policy in place of the job's."""
        calls = BlockingCalls(self._steps.run.calls)
        return cast(R, calls.wait(self._steps.call(calls, name, partial(function, *args, **kwargs), self._policy)))

    @overload
    async def astep(
        self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> R: ...
    @overload
    async def astep(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """The awaitable form of `step`. A timeout around it ends with the run, so put the timeout into the function."""
        return await self._steps.call(self._steps.run.calls, name, partial(function, *args, **kwargs), self._policy)
