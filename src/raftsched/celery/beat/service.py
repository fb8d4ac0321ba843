"""Makes the stock `celery beat` run only while it holds its application's lease.

Beat usually imports the transport for its banner, and so waits for the lease before its scheduler loads. With `--quiet`
the import happens only within its first send, so each new connection also looks for a beat among its callers.

No check can prevent a send by a process that freezes just after that check. So a send's request id is derived from the
entry's last run. If the next holder repeats the send, the cluster creates no second job.
"""

import logging
import time
import uuid
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any

from raftsched.celery import internals, sends
from raftsched.celery.beat.entries import PlainEntries, options_for_entries
from raftsched.celery.beat.gaps import SkippedTicks, was_due_before
from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.internals import BeatEntry, BeatService
from raftsched.celery.options import Options
from raftsched.client.messages.failure_reports import causes_of

logger = logging.getLogger(__name__)

# A scheduler that has loaded without the lease may go on if it gets the lease within this time.
_FIRST_WAIT_S = 5.0
_PAUSE_S = 0.5
_MAX_REMEMBERED = 10_000
# No term has this number.
_OUTDATED = -1


class LeaseLost(Exception):
    """This beat may not send, because another one may hold the lease."""


def join(service: Any) -> None:
    """Takes a celery.beat.Service whose application uses this transport; see joining.py."""
    with service.app.connection_for_write() as connection:
        broker = connection.transport.broker
    LeasedBeat(BeatService(service), broker).begin()


def _options_for_entries(service: BeatService, broker: Broker) -> Options:
    """Waits out an outage, as the wait for the lease does."""
    while not service.is_stopping:
        try:
            return options_for_entries(service.app, broker)
        except BrokerUnavailable as error:
            logger.debug("beat has not read the cluster's schedules: %s", error)
            time.sleep(_PAUSE_S)
    return broker.options


class LeasedBeat:
    """Guards one beat's scheduler. Only beat's own thread uses it.

    Invariant: a scheduler sends only in the term in which it has loaded its state. Another holder may have changed that
    state between two terms, so each term gets a new scheduler.
    """

    def __init__(self, service: BeatService, broker: Broker) -> None:
        # The imports are late because they load gRPC, which a worker's process must not have when it forks.
        from raftsched.celery.beat.beat_ticks import BeatTicks
        from raftsched.celery.beat.lease import BeatLease

        self._service, self._broker = service, broker
        self._entries = PlainEntries(service.app, _options_for_entries(service, broker), is_beat=True)
        self._names = self._entries.names
        is_default = internals.is_default_scheduler(service.scheduler_name)
        new_ticks = partial(BeatTicks, service.app, self._entries, registers=is_default and self._entries.registers)
        self._lease = BeatLease(broker.options, self._names, service.scheduler_name, new_ticks)
        self._skipped = SkippedTicks(broker)
        # The scheduler's term; None if it has loaded before this object existed, until `_is_current` has decided.
        self._term: int | None = None
        # The identity of this scheduler's latest send, by the entry's name.
        self._sent: dict[str, str] = {}
        # The default scheduler keeps its last runs in a file, which other machines do not see. So they are stored in
        # the cluster too, and read before the first send of each term.
        self._has_local_state = is_default
        self._needs_last_runs = self._has_local_state

    def begin(self) -> None:
        sends.guard.set(self._require_lease)
        self._service.after_end(self._end)
        if self._service.is_loaded:
            self._service.intercept(self._tick, self._send)
        else:
            self._load()
        if not self._has_local_state:
            self._warn_of_schedules()

    def _warn_of_schedules(self) -> None:
        if schedules := self._entries.schedules:
            message = "workers send %s, whatever this scheduler stores about them. To prevent that, set beat_scheduler"
            logger.warning(message, ", ".join(schedules))

    def _end(self) -> None:
        self._term = _OUTDATED
        sends.guard.set(lambda: None)
        self._lease.close()

    def _load(self) -> bool:
        """Waits for the lease, and loads a scheduler. Returns False if beat is stopped meanwhile."""
        self._service.unload()
        logger.info("beat waits for its lease")
        while (term := self._lease.wait(_PAUSE_S)) is None:
            if self._service.is_stopping:
                return False
        logger.info("beat holds its lease")
        self._term, self._sent, self._skipped = term, {}, SkippedTicks(self._broker)
        self._service.load()
        self._needs_last_runs = self._has_local_state
        self._service.intercept(self._tick, self._send)
        return True

    def _is_current(self) -> bool:
        if self._term is None:
            self._term = self._lease.wait(_FIRST_WAIT_S) or _OUTDATED
        if self._term != self._lease.term:
            self._term = _OUTDATED
        return self._term != _OUTDATED

    def _require_lease(self) -> None:
        if not self._is_current():
            raise LeaseLost(LeaseLost.__doc__)

    def _tick(self, tick: Callable[..., float], *args: Any, **kwargs: Any) -> float:
        """Returns for how long beat may sleep."""
        try:
            self._require_lease()
            if self._needs_last_runs and not self._read_last_runs():
                return _PAUSE_S
            return tick(*args, **kwargs)
        except LeaseLost:
            logger.warning("beat sends nothing until it holds its lease")
        if self._load():
            self._service.announce()
        return 0.0

    def _read_last_runs(self) -> bool:
        """Returns False if the cluster is unavailable."""
        try:
            for name in self._service.entries:
                if stored := self._broker.get_key(self._names.last_run_key(name)):
                    self._service.set_last_run(name, datetime.fromisoformat(stored.decode()))
        except BrokerUnavailable as error:
            logger.debug("beat has not read its last runs: %s", error)
            return False
        self._needs_last_runs = False
        return True

    def _store_last_run(self, name: str) -> None:
        if self._has_local_state:
            last_run = self._service.entries[name].last_run_at.isoformat()
            self._broker.put_keys({self._names.last_run_key(name): last_run.encode()})

    def _send(self, apply_async: Callable[..., Any], entry: BeatEntry, *args: Any, **kwargs: Any) -> Any:
        """Tries for as long as the term lasts. After that, the entry stays due for the next holder."""
        if self._needs_last_runs:
            # This beat was joined within its first tick. The next tick reads the last runs, and decides again.
            self._service.take_back(entry)
            return None
        identity = self._identity(entry)
        while self._is_current():
            try:
                result = self._send_uncovered(entry, identity, partial(apply_async, entry, *args, **kwargs))
                self._store_last_run(entry.name)
            except Exception as error:
                if not any(isinstance(one, BrokerUnavailable | LeaseLost) for one in (error, *causes_of(error))):
                    raise
                logger.debug("beat has not sent the entry %r: %s", entry.name, error)
                time.sleep(_PAUSE_S)
            else:
                self._service.save()
                return result
        self._service.take_back(entry)
        return None

    def _send_uncovered(self, entry: BeatEntry, identity: str, send: Callable[[], Any]) -> Any:
        """Sends the runs of a due entry that no schedule covers. A repeat of the call creates no further jobs."""
        job = self._broker.schedule(name := self._names.schedule(entry.name))
        is_plain = self._has_local_state and name in self._entries.schedules
        if job is None or (is_plain and was_due_before(entry, job)):
            if is_plain:
                logger.info("beat sends the entry %r, which was due before it had a schedule", entry.name)
            with sends.repeatable(identity):
                return send()
        logger.info("beat leaves the entry %r to the cluster's schedule %s", entry.name, job.name)
        for tick, tick_identity in self._skipped.find(job).items():
            logger.info("beat sends the entry %r for its skipped tick of %s", entry.name, tick)
            with sends.repeatable(tick_identity):
                send()
            self._skipped.mark_sent(job, tick)
        return None

    def _identity(self, entry: BeatEntry) -> str:
        """Returns the identity of the entry's next send, which is derived from its last run.

        If this scheduler has used that identity before, it does not advance `last_run_at`. The send then gets a random
        identity, since the cluster would drop it as a repeat.
        """
        last_run = entry.last_run_at and entry.last_run_at.timestamp()
        identity = uuid.uuid5(uuid.NAMESPACE_URL, f"{self._names.schedule(entry.name)}/after/{last_run}").hex
        is_repeat = self._sent.pop(entry.name, None) == identity
        self._sent[entry.name] = identity
        if len(self._sent) > _MAX_REMEMBERED:
            del self._sent[next(iter(self._sent))]
        return uuid.uuid4().hex if is_repeat else identity
