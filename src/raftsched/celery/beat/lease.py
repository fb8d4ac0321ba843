"""Competes for the lease that lets one `celery beat` of an application run.

The lease is that of a job whose handler runs until beat ends. A job key keeps the job unique, and the waiting processes
create the next job when it has ended. Each job serves one holder: a process that inherits it ends it at once. So lost
leases never add up to a dead letter.

The session runs on a thread of the beat process, and not in a helper. A frozen beat must lose its lease.
"""

import asyncio
import contextlib
import logging
import os
import socket
import threading
import time
from collections.abc import Callable
from datetime import timedelta

from raftsched.celery import refusals
from raftsched.celery.beat.names import Names
from raftsched.celery.beat.ticks import Ticks
from raftsched.celery.options import Options
from raftsched.client import App, Client, Context, RaftschedError, Retention, TlsFiles
from raftsched.client.errors import JobFailed, JobNotFound, NodeTooOld
from raftsched.client.worker.internals import WorkerInternals

logger = logging.getLogger(__name__)

_RETRY_PAUSE_S = 1.0
# A job ends by itself if its creator stops before it has leased the job.
_START_DEADLINE = timedelta(seconds=30)
_RETENTION = Retention(max_age=timedelta(days=1))
# During an outage, the lease expires instead of being given back.
_CLOSE_TIMEOUT_S = 5.0


class BeatLease:
    """Begins to compete at once. `scheduler` names the class of this process's scheduler.

    The thread also runs the result of `new_ticks`, which gets the lease's App.

    A *term* is one uninterrupted period for which this process holds the lease. Its number is the fencing token.
    """

    def __init__(self, options: Options, names: Names, scheduler: str, new_ticks: Callable[[App], Ticks]) -> None:
        self._names, self._scheduler = names, scheduler
        self._worker = App(
            options.addresses,
            name=f"celerybeat@{socket.gethostname()}-{os.getpid()}",
            queues=[names.queue],
            namespace=options.namespace,
            credentials=None if options.tls_files is None else TlsFiles(*options.tls_files),
            token=options.token,
            concurrency=1,
            keep_output=False,
        )
        self._worker.handler(names.lease_handler)(self._hold)
        self._ticks = new_ticks(self._worker)
        # Only the thread changes the next two, and then sets `_changed`: the handler's context during a term, and the
        # error that has ended the thread.
        self._holder: Context | None = None
        self._error: Exception | None = None
        self._changed = threading.Event()
        self._closing = asyncio.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="beat-lease", daemon=True)
        self._thread.start()

    @property
    def term(self) -> int | None:
        """The current term; None unless the lease is certainly valid.

        It reads the clock itself. After a freeze, the caller may run before the thread has noticed the lapse.
        """
        holder, session = self._holder, WorkerInternals(self._worker).session
        is_renewed = session is not None and time.monotonic() < session.stop_at_s
        return holder.token if holder and is_renewed and holder.stop_reason is None else None

    def wait(self, timeout_s: float) -> int | None:
        """Returns the term as soon as there is one; None after the timeout. Raises the cluster's refusal."""
        self._changed.clear()
        if self.term is None and self._error is None:
            self._changed.wait(timeout_s)
        if self._error is not None:
            raise self._error
        return self.term

    def close(self) -> None:
        """Gives the lease back. A signal handler may call this, and a second call does no harm."""
        with contextlib.suppress(RuntimeError):
            # The loop is closed if the thread has ended.
            self._loop.call_soon_threadsafe(self._closing.set)
        self._thread.join(_CLOSE_TIMEOUT_S)

    def _run(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve())
        except Exception as error:  # noqa: BLE001 - `wait` raises it
            self._error = error
            self._changed.set()

    async def _serve(self) -> None:
        worker = self._worker
        client = Client(worker.addresses, worker.namespace, credentials=worker.credentials, token=worker.token)
        async with client:
            serving, offering = asyncio.create_task(worker.serve()), asyncio.create_task(self._keep_job(client))
            ticking, closing = asyncio.create_task(self._ticks.run()), asyncio.create_task(self._closing.wait())
            done, _ = await asyncio.wait([serving, offering, ticking, closing], return_when=asyncio.FIRST_COMPLETED)
            offering.cancel()
            worker.stop()
            self._ticks.stop()
            self._closing.set()
            await asyncio.gather(serving, ticking)
            for task in done:
                task.result()

    async def _keep_job(self, client: Client) -> None:
        """Creates the lease's job whenever there is none."""
        logged = ""
        while True:
            try:
                refusals.check_level((await client.status()).level)
                await self._follow_job(client)
                logged = ""
            except NodeTooOld:
                raise
            except RaftschedError as error:
                if error.reason != logged:
                    logger.warning("beat cannot ask for its lease, and keeps trying: %s", error)
                logged = error.reason
                await asyncio.sleep(_RETRY_PAUSE_S)

    async def _follow_job(self, client: Client) -> None:
        job = await client.create(
            self._names.lease_handler,
            payload=self._scheduler,
            queue=self._names.queue,
            key="lease",
            if_waiting="keep",
            if_running="skip",
            start_deadline=_START_DEADLINE,
            retention=_RETENTION,
        )
        if (other := job.payload.decode(errors="replace")) != self._scheduler:
            message = "this beat has the scheduler %s, and another has %s. Only one of them runs: stop the wrong one"
            logger.error(message, self._scheduler, other)
        with contextlib.suppress(JobFailed, JobNotFound):
            await client.wait_result(job.id)

    async def _hold(self, context: Context) -> str:
        if not await context.aclaim_start():
            return "the holder has lost the lease"
        self._holder = context
        self._changed.set()
        try:
            await self._closing.wait()
        finally:
            self._holder = None
        return "the holder has stopped"
