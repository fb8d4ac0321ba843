"""Reads `beat_schedule`, and sends the task of an entry whose schedule has ticked."""

import logging
import uuid
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from celery import Celery

from raftsched.celery import internals, sends
from raftsched.celery.beat.names import CLEANUP, Names
from raftsched.celery.beat.translation import NeedsBeat, timing_of
from raftsched.celery.broker import Broker
from raftsched.celery.failures import failure
from raftsched.celery.internals import BeatEntry
from raftsched.celery.options import Options
from raftsched.celery.protocol import End, Outcome
from raftsched.client import JobSpec, RetryPolicy

logger = logging.getLogger(__name__)

# Beat does not send a tick again later, so a tick gets only a few quick attempts.
_RETRY = RetryPolicy(max_attempts=3)


def options_for_entries(app: Celery, broker: Broker) -> Options:
    """Returns the broker's options. If they lack `beat`, it is true if the application already has a schedule.

    Its entry may have been renamed since. Celery's cleanup does not count, because `backend_cleanup` registers it
    alone. Raises BrokerUnavailable.
    """
    options = broker.options
    if options.beat is not None or not internals.is_default_scheduler(app.conf.beat_scheduler):
        return options
    app.finalize()
    names = Names(app.main, options)
    is_taken_over = app.conf.beat_schedule and any(map(names.is_own_entry, broker.schedule_names(names.queue)))
    return replace(options, beat=True) if is_taken_over else options


class PlainEntries:
    """The entries that a worker or a beat registers, as they are at its start.

    Their jobs keep the default policies. After an outage only the latest tick runs, and a tick that waits for a worker
    stands for the later ones too. So an entry catches up once, as it does in beat.

    With `is_beat`, it can also send the entries that it does not register. Workers with other settings may have
    registered them, and beat's scheduler then leaves them to their schedules.
    """

    def __init__(self, app: Celery, options: Options, *, is_beat: bool = False) -> None:
        self._app = app
        self.names = Names(app.main, options)
        # The jobs to register, and the entries that `send` knows, by the name of the job.
        self.schedules: dict[str, JobSpec] = {}
        self.entries: dict[str, BeatEntry] = {}
        # Why each of the other entries needs beat, by the entry's name.
        self.left_to_beat: dict[str, str] = {}
        # Without the option `beat`, `backend_cleanup` registers the cleanup alone.
        is_asked = options.backend_cleanup if options.beat is None else options.beat
        self.registers = is_asked and internals.is_default_scheduler(app.conf.beat_scheduler)
        if self.registers or is_beat:
            for name, fields in self._read(options).items():
                registers = self.registers and (options.beat or name == CLEANUP)
                try:
                    if registers or is_beat:
                        self._add(str(name), fields, registers=registers)
                except NeedsBeat as reason:
                    self.left_to_beat[name] = str(reason)

    def _read(self, options: Options) -> dict[str, Mapping[str, Any]]:
        # Receivers of `on_after_finalize` may add entries.
        self._app.finalize()
        own = dict(self._app.conf.beat_schedule or {})
        # An application without entries may never have run beat, and may rely on its old results.
        wants_cleanup = self.registers and bool(own or options.backend_cleanup)
        return internals.default_entries(self._app) | own if wants_cleanup else own

    def _add(self, name: str, fields: Mapping[str, Any], *, registers: bool) -> None:
        if " at 0x" in name:
            # `add_periodic_task` has derived the name from the arguments. Each worker would register another schedule.
            raise NeedsBeat("its name has the address of an object: pass a name")
        try:
            entry = internals.beat_entry(self._app, name, fields)
        except Exception as error:
            # Another scheduler, which only beat's command line names, may know further keys.
            raise NeedsBeat(f"the default scheduler cannot read it: {error!r}") from error
        job = self.names.schedule(name)
        self.entries[job] = entry
        if not registers:
            return
        if fields.get("last_run_at") is not None:
            raise NeedsBeat("it sets last_run_at")
        about = {"entry": name, "task": str(entry.task)}
        self.schedules[job] = JobSpec(
            job, name=job, queue=self.names.queue, payload=about, retry=_RETRY, **timing_of(entry.schedule)
        )

    def announce(self) -> None:
        """Says what a worker runs, and warns of what it does not."""
        if names := [self.entries[job].name for job in self.schedules]:
            logger.info("this worker sends these periodic tasks: %s", ", ".join(map(repr, names)))
        for name, reason in self.left_to_beat.items():
            logger.warning("the entry %r of beat_schedule runs only while `celery beat` does, because %s", name, reason)

    def send(self, job: str, tick: str) -> Outcome:
        """Sends an entry's task. A repeat of the tick, in any process, has the same task id and makes no second job."""
        task_id = str(uuid.uuid5(uuid.NAMESPACE_URL, f"{job}/{tick}"))
        try:
            with sends.repeatable(task_id):
                internals.send_entry(self._app, self.entries[job], task_id)
        except Exception as error:  # noqa: BLE001 - Celery has logged it, and the tick fails with it
            return failure(End.RETRIED, error)
        return Outcome(End.SUCCEEDED, f"sent {task_id}")
