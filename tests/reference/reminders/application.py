"""An application that keeps reminders in SQLite, and mirrors them to a LocalCluster through the outbox."""

from collections.abc import Sequence
from contextlib import ExitStack
from contextvars import Context, copy_context
from datetime import timedelta
from types import SimpleNamespace
from typing import Any
from unittest import mock

import sqlalchemy as sql

from raftsched.client import (
    Backoff,
    CatchUpPolicy,
    LimitScope,
    OverlapPolicy,
    RetryPolicy,
    Task,
    Worker,
    current_context,
)
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.outbox import table as outbox_table
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.reference.reminders.model import Attempt, Listed
from tests.reference.reminders.timing import Change, Cron, Days, Interval, Release, Reminder, local_ms, to_ms, to_time

QUEUES = ("mail", "push", "own")


class Application:
    """`stack` closes it. One worker serves every queue, whichever release is deployed."""

    def __init__(self, stack: ExitStack, now_ms: int, release: Release) -> None:
        def remind(name: str, text: str, failures: int) -> None:
            running = current_context()
            author = to_ms(running.scheduled_for), to_ms(self._cluster.now)
            self.authors.setdefault(name, {})[author] = copy_context()
            if running.attempt <= failures:
                raise ConnectionError(f"{name} did not get {text}")

        self._remind = remind
        # By name and `Change.author`: the context of each attempt, in which a save counts as that handler's.
        self.authors: dict[str, dict[tuple[int, int], Context]] = {}
        worker = Worker(queues=QUEUES, keep_output=False)
        worker.task(name="remind", queue=QUEUES[0])(remind)
        self._cluster = stack.enter_context(LocalCluster(worker, now=to_time(now_ms), raise_errors=False))
        # Circuits would delay the attempts that follow failures.
        self._cluster.client.put_limit(LimitScope.HANDLER, "*", ignore_streaks=True)
        clock = SimpleNamespace(time_ns=lambda: to_ms(self._cluster.now) * 1_000_000)
        stack.enter_context(mock.patch.object(outbox_table, "time", clock))
        metadata = sql.MetaData()
        self._table = sql.Table(
            "reminders",
            metadata,
            sql.Column("name", sql.String, primary_key=True),
            sql.Column("reminder", sql.PickleType, nullable=False),
            sql.Column("paused", sql.Boolean, nullable=False, default=False),
        )
        self._outbox = Outbox(metadata)
        self._engine = sql.create_engine("sqlite://")
        stack.callback(self._engine.dispose)
        metadata.create_all(self._engine)
        self._relay = self._outbox.relay(self._engine, self._cluster.client)
        self.deploy(release)

    def deploy(self, release: Release) -> None:
        backoff = timedelta(milliseconds=release.backoff_ms)
        retry = RetryPolicy(release.max_attempts, initial_backoff=backoff, backoff=Backoff.FIXED)
        self.release = release
        app = Worker(queues=QUEUES)
        self._task: Task[[str, str, int], None] = app.task(name="remind", queue=release.queue, retry=retry)(
            self._remind
        )

    def refresh(self) -> None:
        assert not self._task.refresh_schedules().conflicts

    def rows(self) -> dict[str, tuple[Reminder, bool]]:
        """Returns each committed reminder and whether it is paused, by name."""
        with self._engine.connect() as connection:
            found = connection.execute(self._table.select().order_by(self._table.c.name))
            return {name: (reminder, paused) for name, reminder, paused in found}

    def transact(self, changes: Sequence[Change], *, commits: bool) -> None:
        with self._engine.connect() as connection:
            for change in changes:
                self._write_row(connection, change)
                self._outbox.add(connection, self._prepared(change))
            if commits:
                connection.commit()

    def relay(self) -> list[dict[str, Any]]:
        """Delivers the outbox, and returns the rows that it had."""
        with self._engine.connect() as connection:
            rows = [dict(row) for row in connection.execute(self._outbox.table.select()).mappings()]
        self._relay.hand_over()
        assert not self._relay.set_aside(), self._relay.set_aside()
        return rows

    def put_back(self, rows: list[dict[str, Any]]) -> None:
        """Restores delivered rows, as if the relay had died before it deleted them."""
        with self._engine.begin() as connection:
            connection.execute(self._outbox.table.insert(), rows)

    def advance(self, until_ms: int) -> list[Attempt]:
        ran = [(one, self._task.arguments(one.payload)) for one in self._cluster.advance(to_time(until_ms))]
        return sorted(Attempt(to_ms(one.time), its["name"], its["text"], one.queue, one.attempt) for one, its in ran)

    def listing(self, prefix: str) -> list[Listed]:
        return [
            Listed(
                one.name,
                one.paused,
                to_ms(one.next_run_time) if one.next_run_time else None,
                self._task.arguments(one.job.payload)["text"],
                one.job.queue,
                one.job.retry.max_attempts,
            )
            for one in self._task.schedules(prefix)
        ]

    def dead_letters(self) -> int:
        return len([*self._cluster.client.dead_letters()]) if self._cluster.jobs() else 0

    def _write_row(self, connection: sql.Connection, change: Change) -> None:
        table, name = self._table, self._table.c.name
        chosen = name.startswith(change.name) if change.name.endswith("/") else name == change.name
        given = {"reminder": change.reminder, "paused": change.paused}
        values = {column: value for column, value in given.items() if value is not None}
        if change.removes:
            connection.execute(table.delete().where(chosen))
        elif not connection.execute(table.update().where(chosen).values(values)).rowcount and change.reminder:
            connection.execute(table.insert().values(name=change.name, **values))

    def _prepared(self, change: Change) -> OutgoingSchedule:
        task, name = self._task, change.name
        if change.removes:
            return task.prepare_unschedule_all(name) if name.endswith("/") else task.prepare_unschedule(name)
        if (reminder := change.reminder) is None:
            return task.prepare_pause(name) if change.paused else task.prepare_resume(name)
        if reminder.own_queue:
            task = task.using(queue=reminder.own_queue)
        schedule = task.recurring(name, paused=change.paused, **_settings(reminder))
        context = self.authors[name][change.author] if change.author else copy_context()
        return context.run(schedule.prepare, name, reminder.text, reminder.failures)


def _settings(reminder: Reminder) -> dict[str, Any]:
    settings: dict[str, Any] = {"catch_up": CatchUpPolicy[reminder.catch_up]} if reminder.catch_up else {}
    match timing := reminder.timing:
        case Cron(hours, minute, zone):
            settings |= {"cron": f"{minute} {','.join(map(str, hours))} * * *", "time_zone": zone}
        case Days(days, first, hour, minute, zone):
            start = to_time(local_ms(first, hour, minute, zone))
            settings |= {"every": timedelta(days), "start": start, "time_zone": zone}
        case Interval(every_ms, start_ms):
            settings |= {"every": timedelta(milliseconds=every_ms), "start": to_time(start_ms) if start_ms else None}
        case _:
            return settings | {"run_at": to_time(timing.at_ms)}
    overlap = OverlapPolicy.ALLOW if reminder.allows_overlap else OverlapPolicy.UNSPECIFIED
    return settings | {"max_runs": reminder.max_runs, "overlap": overlap}
