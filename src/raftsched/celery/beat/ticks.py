"""Keeps an application's schedules registered, and passes their ticks to a Celery worker or a beat.

For a worker it runs in the helper process, and for a beat on the thread of its lease.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from raftsched.celery.beat.names import CLEANUP, Names
from raftsched.celery.protocol import End, Outcome
from raftsched.client import App, Client, Context, JobSpec, RaftschedError, Snooze
from raftsched.client.errors import JobFinished, JobRunning
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate
from raftsched.client.tasks.schedules import DENIED_ROUND_S, Registrar
from raftsched.client.worker.internals import WorkerInternals

logger = logging.getLogger(__name__)

# A Celery worker that has not sent a tick's task after this long is blocked, as the solo pool is by any task.
_PATIENCE_S = 0.5


class DeclaringWorker(App):
    """An App whose session declares schedules that are not those of its own tasks. Set `declared` before it serves.

    A Celery worker without entries declares that too, so that the cluster removes those of its earlier versions.
    """

    declared: Registrar | None = None

    def _registrar(self) -> Registrar:
        return self.declared or super()._registrar()


class EntryRegistrar(Registrar):
    """Cancels Celery's cleanup once no running worker has it, together with a tick that waits.

    The cluster would keep it dormant, like any other schedule. But earlier releases registered it unasked.
    """

    def __init__(self, names: Names, schedules: Mapping[str, JobSpec], application: str) -> None:
        super().__init__(schedules, application, is_unique=True)
        self._cleanup = names.schedule(CLEANUP)

    async def _on_orphans(self, client: Client, names: set[str], /) -> None:
        await super()._on_orphans(client, names - {self._cleanup})
        if self._cleanup in names:
            # Another worker has been quicker, or the next round tries again.
            with contextlib.suppress(JobFinished, JobRunning):
                await client.cancel(self._cleanup)
                logger.info("schedule %s: cancelled, because no worker has it any more", self._cleanup)


class _Question(NamedTuple):
    """A tick that was passed to the Celery worker."""

    tick: str
    outcome: asyncio.Future[Outcome]


class Ticks:
    """Takes ticks one at a time, in a session of their own, so that they need none of the pool's slots.

    Only the event loop uses it. Invariant: that session is paused only while the Celery worker owes a call of `sent`,
    or has said that it takes no ticks.

    `main` is the process's other session. It declares the schedules if it can, and otherwise this one does.
    """

    def __init__(self, call_parent: Callable[..., None], main: App) -> None:
        self._call_parent = call_parent
        self._worker = DeclaringWorker(
            main.addresses,
            name=f"{main.name} (ticks)",
            namespace=main.namespace,
            credentials=main.credentials,
            token=main.token,
            concurrency=1,
            prefetch_limit=1,
            keep_output=False,
            grace=2 * _PATIENCE_S,
        )
        self._declaring = main if isinstance(main, DeclaringWorker) else self._worker
        # `run` logs a refusal itself. The SDK's message would say that the whole worker has stopped.
        WorkerInternals(self._worker).leave_errors_to_caller()
        # The latest unreported tick of each schedule. If a blocked worker gets its tick back, the outcome is here.
        self._questions: dict[str, _Question] = {}
        self._takes_ticks = True
        # Set when the Celery worker names a schedule, or ends.
        self._may_begin = asyncio.Event()
        self._stopping = asyncio.Event()

    async def run(self) -> None:
        """A refusal does not end the Celery worker, which can still run tasks. Its grant may be extended meanwhile."""
        await self._may_begin.wait()
        while not self._stopping.is_set():
            try:
                await self._worker.serve()
            except RaftschedError as error:
                advice = f"allow it the queue {self._worker.queues[0]}, or set the transport option beat to False"
                logger.error("this process takes no ticks of periodic tasks: %s (%s)", advice, error)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._stopping.wait(), DENIED_ROUND_S)

    def stop(self) -> None:
        self._stopping.set()
        self._may_begin.set()
        self._worker.stop()

    def on_schedule(self, names: Names, schedules: Mapping[str, JobSpec]) -> None:
        self.prepare(EntryRegistrar(names, schedules, names.application), names.queue, schedules)

    def prepare(self, registrar: Registrar, queue: str, jobs: Iterable[str]) -> None:
        """Sets what to declare, and the schedules whose ticks to take."""
        self._declaring.declared = registrar
        self._worker.queues = (queue,)
        for name in jobs:
            self._worker.handler(name)(self._pass_on)
            self._may_begin.set()

    def on_take_ticks(self, takes_ticks: bool) -> None:
        """A worker that is shutting down leaves ticks unleased, so that removing their entry still cancels them."""
        self._takes_ticks = takes_ticks
        self._worker.reconfigure(concurrency=int(takes_ticks))

    def on_sent(self, job: str, tick: str, outcome: Outcome) -> None:
        question = self._questions.get(job)
        if question is not None and question.tick == tick and not question.outcome.done():
            question.outcome.set_result(outcome)
        self.on_take_ticks(self._takes_ticks)

    async def _pass_on(self, context: Context) -> str:
        job, tick = context.handler, context.idempotency_key
        question = self._questions.get(job)
        if question is None or question.tick != tick:
            question = self._questions[job] = _Question(tick, asyncio.get_running_loop().create_future())
            self._call_parent("due", job, tick)
        await asyncio.wait([question.outcome], timeout=_PATIENCE_S)
        if not question.outcome.done():
            self._worker.reconfigure(concurrency=0)
            raise Snooze(0, "the Celery worker is blocked, so another one gets the tick")
        del self._questions[job]
        outcome = question.outcome.result()
        if outcome.end is not End.SUCCEEDED:
            raise ReportedFailure(Report(truncate(outcome.text), classes=outcome.classes))
        return outcome.text
