"""Lets a `celery beat` register schedules and take their ticks as a worker does, whether or not it holds the lease."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from celery import Celery

from raftsched.celery.beat.entries import PlainEntries
from raftsched.celery.beat.ticks import EntryRegistrar, Ticks
from raftsched.client import App


class BeatTicks(Ticks):
    """Sends on a thread of its own, because beat's thread sleeps for minutes, and the event loop must not block.

    Without `registers`, beat must neither remove the workers' schedules while they are away, nor keep alive those that
    they have given up. A session that declares nothing would do the latter, so it declares an empty application.
    """

    def __init__(self, app: Celery, entries: PlainEntries, main: App, *, registers: bool) -> None:
        super().__init__(self._on_due, main)
        self._entries, names = entries, entries.names
        self._sender = ThreadPoolExecutor(1, "beat-ticks", initializer=app.set_current)
        schedules, application = (entries.schedules, names.application) if registers else ({}, names.bystander)
        self.prepare(EntryRegistrar(names, schedules, application), names.queue, entries.entries)

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            self._sender.shutdown(wait=False, cancel_futures=True)

    def _on_due(self, _call: str, job: str, tick: str) -> None:
        sending = asyncio.wrap_future(self._sender.submit(self._entries.send, job, tick))
        sending.add_done_callback(lambda _: None if sending.cancelled() else self.on_sent(job, tick, sending.result()))
