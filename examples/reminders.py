"""An application whose users each have their own reminders. docs/user-schedules.md explains it.

The table is the truth, and each edit mirrors its row to the cluster through the outbox. It needs SQLAlchemy.
"""

import asyncio
import queue
from datetime import UTC, datetime, timedelta
from itertools import islice
from tempfile import TemporaryDirectory

import sqlalchemy as sql
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

from raftsched import App, InvalidField, current_context
from raftsched.outbox.sqlalchemy import Outbox

app = App(queues=["reminders"])
mailbox: queue.Queue[str] = queue.Queue()


class Base(DeclarativeBase):
    pass


outbox = Outbox(Base.metadata)
# The handler's sessions. Here `create_all` gives them their database; an application calls `sessionmaker(engine)`.
sessions = sessionmaker()
sql.event.listen(Base.metadata, "after_create", lambda _, db, **__: sessions.configure(bind=db.engine))


class Instant(sql.TypeDecorator[datetime]):
    """A column for a datetime with a time zone. It is written in UTC, because SQLite and MySQL drop the zone."""

    impl = sql.DateTime(timezone=True)
    cache_ok = True

    def process_bind_param(self, value: datetime | None, _dialect: sql.Dialect) -> datetime | None:
        if value and not value.tzinfo:
            raise ValueError(f"the date {value} has no time zone")
        return value and value.astimezone(UTC)

    def process_result_value(self, value: datetime | None, _dialect: sql.Dialect) -> datetime | None:
        return value and (value if value.tzinfo else value.replace(tzinfo=UTC))


class Reminder(Base):
    __tablename__ = "reminder"

    # The user's id, a slash, and a word that is unique for that user, as in "7/water".
    name: Mapped[str] = mapped_column(primary_key=True)
    text: Mapped[str]
    # Either a cron expression with the user's time zone, or a single date.
    cron: Mapped[str | None]
    time_zone: Mapped[str] = mapped_column(default="UTC")
    date: Mapped[datetime | None] = mapped_column(Instant)
    is_on: Mapped[bool] = mapped_column(default=True)


# The deadline drops a reminder that is long overdue, such as a past date that is imported into an empty cluster.
@app.task(name="remind", start_deadline=timedelta(hours=1))
def remind(name: str) -> None:
    # After an outage or a restore, the schedule lags behind its row. So the row decides whether and what to send.
    with sessions() as db:
        row = db.get(Reminder, name)
    is_postponed = row and row.date and row.date - current_context().scheduled_for >= timedelta(seconds=1)
    if row and row.is_on and not is_postponed:
        mailbox.put(f"to user {name.partition('/')[0]}: {row.text}")


def mirror(db: Session, row: Reminder) -> datetime | None:
    """Stores the row's whole state as its schedule, if the transaction commits. Returns the next run."""
    schedule = remind.recurring(row.name, cron=row.cron, time_zone=row.time_zone, run_at=row.date, paused=not row.is_on)
    outbox.add(db, change := schedule.prepare(row.name))
    return change.next_run_time


def save(engine: sql.Engine, name: str, **fields: object) -> datetime | None:
    """Creates or edits a reminder. Raises InvalidField, and rolls back, for a bad expression or zone."""
    with Session(engine) as db, db.begin():
        row = db.get(Reminder, name, with_for_update=True) or Reminder(name=name)
        for field, value in fields.items():
            setattr(row, field, value)
        db.add(row)
        # A database may round the date. `reconcile` would then save another date than this call, and send it again.
        db.flush()
        db.refresh(row)
        return mirror(db, row)


def delete_user(engine: sql.Engine, user: int) -> None:
    with Session(engine) as db, db.begin():
        # Like `reconcile`, it locks in the order of names, so the two cannot deadlock.
        own = sql.select(Reminder).where(Reminder.name.startswith(f"{user}/")).order_by(Reminder.name)
        for row in db.scalars(own.with_for_update()).all():
            db.delete(row)
        outbox.add(db, remind.prepare_unschedule_all(f"{user}/"))


def reconcile(engine: sql.Engine) -> None:
    """Makes the cluster equal to the table, while users keep editing."""
    stored = (schedule.name for schedule in remind.schedules())
    while names := {*islice(stored, 500)}:
        with Session(engine) as db, db.begin():
            orphans = names - {*db.scalars(sql.select(Reminder.name).where(Reminder.name.in_(names)))}
            outbox.add(db, *map(remind.prepare_unschedule, orphans))
    # The saves come second, so they bring back a schedule whose row was created during its removal. The lock keeps a
    # user's newer edit from being overwritten.
    after, page = "", sql.select(Reminder).order_by(Reminder.name).limit(500).with_for_update()
    while True:
        with Session(engine) as db, db.begin():
            if not (rows := db.scalars(page.where(Reminder.name > after)).all()):
                return
            for row in rows:
                mirror(db, row)
            after = rows[-1].name


def demonstrate(engine: sql.Engine) -> None:
    # A real application runs the relay in the background; see docs/outbox.md.
    relay = outbox.relay(engine, app.client)

    def show(step: str) -> None:
        relay.hand_over()
        print(step, [f"{one.name} (paused)" if one.paused else one.name for one in remind.schedules()])

    print("next run:", save(engine, "7/wish", text="a happy new year", date=datetime(2035, 1, 1, tzinfo=UTC)))
    save(engine, "7/water", text="water the plants", cron="0 8 * * *", time_zone="Europe/Berlin", is_on=False)
    save(engine, "70/tea", text="the tea is ready", date=datetime.now(UTC) + timedelta(seconds=1))
    try:
        save(engine, "7/water", time_zone="Europe/Berln")
    except InvalidField as error:
        print(error)
    show("saved:")
    print(mailbox.get())

    remind.unschedule("7/wish")  # The cluster and the table now differ, as after a restore.
    remind.recurring("8/stray", cron="@daily").schedule("8/stray")
    reconcile(engine)
    show("reconciled:")
    delete_user(engine, 7)
    show("without user 7:")
    delete_user(engine, 70)
    show("without user 70:")


async def main(directory: str) -> None:
    engine = sql.create_engine(f"sqlite:///{directory}/reminders.db")
    Base.metadata.create_all(engine)
    worker = asyncio.create_task(app.serve())
    await asyncio.to_thread(demonstrate, engine)
    app.stop()
    await worker
    engine.dispose()


if __name__ == "__main__":
    with TemporaryDirectory() as directory:
        asyncio.run(main(directory))

# Output:
# next run: 2035-01-01 00:00:00+00:00
# time_zone: `Europe/Berln` is not a time zone; did you mean Europe/Berlin?
# saved: ['7/water (paused)', '7/wish', '70/tea']
# to user 70: the tea is ready
# reconciled: ['7/water (paused)', '7/wish', '70/tea']
# without user 7: ['70/tea']
# without user 70: []
