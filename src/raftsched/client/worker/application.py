"""`App`: a Worker with the defaults that a new application should have."""

from collections.abc import Sequence
from datetime import timedelta
from functools import partialmethod
from typing import TYPE_CHECKING, TypedDict, Unpack

from raftsched.client.types.policies import RetryPolicy
from raftsched.client.worker.app import Worker

if TYPE_CHECKING:
    import grpc


class WorkerSettings(TypedDict, total=False):
    """The keyword arguments of Worker."""

    queues: Sequence[str]
    concurrency: int
    processes: int | None
    name: str
    grace: timedelta | float
    prefetch_limit: int
    credentials: "grpc.ChannelCredentials | None"
    keep_output: bool
    token: str | None
    namespace: str
    application: str
    send_timeout: timedelta | float | None
    max_jobs_per_process: int | None
    max_memory: int | str | None
    stuck_after: timedelta | float
    stop_on_lapse: bool


class ConfigurableWorker(Worker):
    """A Worker whose handlers follow its default for `strict`, which a framework may set after they are registered."""

    if not TYPE_CHECKING:
        # Only the default differs, so type checkers keep the overloads of Worker.
        task = partialmethod(Worker.task, strict=None)
        handler = partialmethod(Worker.handler, strict=None)
        fallback = partialmethod(Worker.fallback, strict=None)


class App(ConfigurableWorker):
    """An application: it defines tasks, sends their jobs, and runs them. It is a `Worker` with two other defaults.

        app = App()

        @app.task
        def welcome(name: str) -> str: ...

    * A task without a retry policy gets LONG_RETRY, which outlasts an outage: ten attempts over about 45 minutes. A
      task keeps three quick attempts if it starts at most once, has a start deadline below an hour, or ticks less than
      an hour apart.
    * Tasks and handlers are strict, unless they say `strict=False`. That matters only to steps, spawns and waits.

    Args:
        addresses: The nodes, as "host:port"; see `Worker`.
        retry: Replaces LONG_RETRY. A task that keeps quick attempts takes from it only `non_retryable_errors`,
            `max_elapsed`, and a `max_attempts` below three.
        settings: The other arguments of `Worker`.
    """

    def __init__(
        self,
        addresses: Sequence[str] | None = None,
        *,
        retry: RetryPolicy | None = None,
        **settings: Unpack[WorkerSettings],
    ) -> None:
        super().__init__(addresses, **settings)
        self._take_app_defaults(retry)
