"""Implements the transactional outbox for SQLAlchemy 2, with blocking and asynchronous sessions.

An application writes jobs to a table in its own transaction, and a *relay* sends them to the cluster after the commit.
See docs/outbox.md.
"""

import asyncio
import contextlib
import weakref
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import checked_request_id
from raftsched.client.sync import SyncClient
from raftsched.client.tasks.cancels import Cancel
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.client.tasks.signals import Signal
from raftsched.client.tasks.task import TaskCall
from raftsched.client.transport import read_only
from raftsched.client.types.values import JobSpec
from raftsched.common.installation import needing_extra
from raftsched.model.limits import REQUEST_ID_MAX_LENGTH
from raftsched.outbox import mysql
from raftsched.outbox.cancel_rows import cancel_row
from raftsched.outbox.due_offsets import DUE_OFFSETS_MS
from raftsched.outbox.relay import Relay
from raftsched.outbox.schedule_rows import DUE_OFFSET_MS, REQUEST_ID_PREFIX, schedule_rows
from raftsched.outbox.signal_rows import addressed_row
from raftsched.outbox.table import (
    CLAIM_LENGTH,
    HANDLER_LENGTH,
    TABLE_NAME,
    Claimed,
    SetAside,
    ids_that_fit,
    new_rows,
)

with needing_extra("raftsched.outbox.sqlalchemy", "sqlalchemy"):
    import sqlalchemy as sql
    from sqlalchemy.orm import Session, scoped_session

    from raftsched.outbox.sqlalchemy_checks import check_transaction

if TYPE_CHECKING:
    # This part of SQLAlchemy needs greenlet, which blocking applications may lack.
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession

T = TypeVar("T")
Addable = JobSpec | TaskCall[Any] | Signal | Cancel | OutgoingSchedule

# This length makes MySQL use a MEDIUMBLOB. Its plain BLOB is smaller than the largest payload.
_JOB_BYTES = 2**24 - 1


class Outbox:
    """Adds the outbox's table to `metadata`, from which `create_all` or Alembic creates it.

    `namespace` is the default for a JobSpec that has none.
    """

    def __init__(self, metadata: sql.MetaData, *, namespace: str = "default", table_name: str = TABLE_NAME) -> None:
        self._namespace = namespace
        # The ids of the schedules' changes that each connection has inserted since its last commit.
        self._uncommitted = weakref.WeakKeyDictionary[sql.Connection, list[int]]()
        self.table = sql.Table(
            table_name,
            metadata,
            sql.Column("id", sql.BigInteger().with_variant(sql.Integer(), "sqlite"), primary_key=True),
            sql.Column("request_id", sql.String(REQUEST_ID_MAX_LENGTH), nullable=False),
            sql.Column("handler", sql.String(HANDLER_LENGTH), nullable=False),
            sql.Column("job", sql.LargeBinary(_JOB_BYTES), nullable=False),
            sql.Column("written_ms", sql.BigInteger(), nullable=False),
            sql.Column("due_ms", sql.BigInteger()),
            sql.Column("claim", sql.String(CLAIM_LENGTH)),
            sql.Column("first_claimed_ms", sql.BigInteger()),
            sql.Column("error", sql.Text()),
        )

    def add(
        self,
        session: Session | scoped_session[Any] | sql.Connection,
        *jobs: Addable,
        request_id: str | None = None,
    ) -> None:
        """Writes the jobs in the session's transaction.

        It also takes the results of `Task.prepare_signal` and `Task.prepare_cancel`, which arrive in order with the
        jobs, and those of `NamedSchedule.prepare`, `Task.prepare_unschedule` and their like.

        With a `request_id`, a transaction that the application repeats creates no duplicate job. It overrides the
        ids that `Task.using` has set. Raises InvalidField for an invalid job, and for a session in which the job could
        outlive a rollback, such as one in autocommit mode.
        """
        if not isinstance(session, Session | scoped_session | sql.Connection):
            raise InvalidField("must be a Session or a Connection; for an AsyncSession, await aadd", field="session")
        if rows := self._rows(jobs, request_id):
            self._insert(session, rows)

    async def aadd(
        self, session: "AsyncSession | AsyncConnection", *jobs: Addable, request_id: str | None = None
    ) -> None:
        """Like `add`, for an asynchronous session."""
        if isinstance(session, Session | scoped_session | sql.Connection):
            raise InvalidField("must be an AsyncSession or AsyncConnection; for a Session, call add", field="session")
        if rows := self._rows(jobs, request_id):
            # An async_scoped_session has no `run_sync`. Calling it returns its current session.
            current: Any = session() if callable(session) else session
            await current.run_sync(self._insert, rows)

    def relay(self, engine: sql.Engine, client: SyncClient, **timing: timedelta | float) -> Relay:
        """Returns a relay for this outbox. `timing` takes the keyword arguments of Relay."""
        if not isinstance(engine, sql.Engine):
            raise InvalidField("must be an Engine; for an AsyncEngine, use relaying", field="engine")

        def transact(work: Callable[[sql.Connection], T]) -> T:
            with engine.begin() as connection:
                return _in_connection(work, connection)

        return Relay(_Rows(self.table, transact), client, **timing)

    @contextlib.asynccontextmanager
    async def relaying(
        self, engine: "sql.Engine | AsyncEngine", client: SyncClient, **timing: timedelta | float
    ) -> AsyncIterator[Relay]:
        """Runs a relay for the duration of an `async with` block, such as an application's lifespan.

        The relay's methods block, so call them through `asyncio.to_thread`.
        """
        if isinstance(engine, sql.Engine):
            relay = self.relay(engine, client, **timing)
        else:
            relay = Relay(_Rows(self.table, _OnLoop(engine)), client, **timing)
        async with relay.arunning():
            yield relay

    def _insert(self, session: Session | scoped_session[Any] | sql.Connection, rows: list[dict[str, Any]]) -> None:
        if read_only.is_enforced():
            # A check of flows sends nothing, and another process's relay would deliver these rows.
            return
        insert = self.table.insert()
        connection = session if isinstance(session, sql.Connection) else session.connection({"clause": insert})
        check_transaction(connection)
        if jobs := [row for row in rows if row["due_ms"] != DUE_OFFSET_MS]:
            session.execute(insert, jobs)
        if changes := rows[len(jobs) :]:
            # The ids of one schedule's rows must be in the order of the commits. So PostgreSQL numbers the changes
            # again at the commit. In other databases, the application's own rows are locked first.
            if connection.dialect.name != "postgresql":
                if not isinstance(session, sql.Connection) and session.autoflush:
                    _flush(session)
                session.execute(insert, changes)
                return
            if connection not in self._uncommitted:
                sql.event.listen(connection, "commit", self._renumber)
            ids = connection.scalars(insert.returning(self.table.c.id, sort_by_parameter_order=True), changes)
            self._uncommitted.setdefault(connection, []).extend(ids)

    def _renumber(self, connection: sql.Connection) -> None:
        """Gives the changes new ids. Those that were rolled back are not found, since no id is used twice."""
        ids, self._uncommitted[connection] = self._uncommitted[connection], []
        if ids:
            update = self.table.update().where(self.table.c.id == sql.bindparam("old")).values(id=sql.text("DEFAULT"))
            connection.execute(update, [{"old": one} for one in ids])

    def _rows(self, jobs: Sequence[Addable], request_id: str | None) -> list[dict[str, Any]]:
        changes = [job for job in jobs if isinstance(job, OutgoingSchedule)]
        # The jobs that share a request id are one send. Each is stored under its position in `jobs`.
        sends = defaultdict[str | None, dict[int, JobSpec]](dict)
        rows: dict[int, dict[str, Any]] = {}
        for position, job in enumerate(jobs):
            if isinstance(job, TaskCall):
                sends[job.request_id if request_id is None else request_id][position] = job.spec
            elif isinstance(job, Signal | Cancel):
                own_id = None if request_id is None else f"{checked_request_id(request_id)}#{position}"
                rows[position] = addressed_row(job, own_id) if isinstance(job, Signal) else cancel_row(job, own_id)
            elif not isinstance(job, OutgoingSchedule):
                sends[request_id][position] = job
        for shared_id, specs in sends.items():
            rows.update(zip(specs, new_rows([*specs.values()], self._namespace, shared_id), strict=True))
        return [*(rows[position] for position in sorted(rows)), *schedule_rows(changes, request_id)]


def _flush(session: Session | scoped_session[Any]) -> None:
    try:
        session.flush()
    except sql.exc.InvalidRequestError as error:
        # The caller may be a listener of a flush, such as `after_flush`.
        if "already flushing" not in str(error):
            raise


def _in_connection(work: Callable[[sql.Connection], T], connection: sql.Connection) -> T:
    """Calls `work`, and removes the connection from its pool if the database reports an error.

    After a failover, a pooled connection may lead to a server that stays read-only. SQLite has no such state, and an
    in-memory database would be lost with its connection.
    """
    try:
        if connection.dialect.name in mysql.NAMES:
            # The application's listeners may have begun a transaction, for example by a query at the checkout.
            connection.exec_driver_sql("COMMIT")
            connection.exec_driver_sql(mysql.READ_COMMITTED)
        return work(connection)
    except sql.exc.DBAPIError:
        if connection.dialect.name != "sqlite":
            connection.invalidate()
        raise


def _keys(rows: Sequence[Claimed]) -> dict[str, Sequence[int | str]]:
    return {"id": [row.id for row in rows], "request_id": [row.request_id for row in rows]}


class _OnLoop:
    """Lets other threads run transactions on the current event loop, to which the engine's connections belong."""

    def __init__(self, engine: "AsyncEngine") -> None:
        self._engine = engine
        self._loop = asyncio.get_running_loop()

    def __call__(self, work: Callable[[sql.Connection], T]) -> T:
        if asyncio._get_running_loop() is self._loop:
            raise RuntimeError("this call would block the event loop that it waits for; use asyncio.to_thread")
        return asyncio.run_coroutine_threadsafe(self._transact(work), self._loop).result()

    async def _transact(self, work: Callable[[sql.Connection], T]) -> T:
        async with self._engine.begin() as connection:
            return await connection.run_sync(lambda blocking: _in_connection(work, blocking))


class _Rows:
    """Implements the Table protocol of `outbox/table.py`. `transact` calls a function in a new transaction."""

    # asyncpg reports a refused connection as an OSError.
    failures = (sql.exc.SQLAlchemyError, OSError)

    def __init__(self, table: sql.Table, transact: Callable[[Callable[[sql.Connection], Any]], Any]) -> None:
        self._table = table
        self._columns = table.c
        self._transact = transact

    def due(self, now_ms: int, limit: int, *, has_error: bool) -> Sequence[tuple[int, int]]:
        row = self._columns
        due = sql.select(row.id, sql.func.length(row.job)).where(
            row.due_ms <= self._due_at(now_ms), row.error.is_not(None) if has_error else row.error.is_(None)
        )
        return self._read(due.order_by(row.due_ms if has_error else row.id).limit(limit))

    def _sizes(self, query: sql.Select[Any]) -> list[tuple[int, int]]:
        """Returns the id and the size of the job for each row that the query selects."""
        sized = query.with_only_columns(self._columns.id, sql.func.length(self._columns.job))
        return [(row_id, size_bytes) for row_id, size_bytes in self._read(sized)]

    def claim(self, ids: Sequence[int], claim_id: str, now_ms: int, until_ms: int) -> Sequence[Claimed]:
        row = self._columns
        first_ms = sql.func.coalesce(row.first_claimed_ms, now_ms)
        claim = self._table.update().values(claim=claim_id, due_ms=self._due_at(until_ms), first_claimed_ms=first_ms)
        self._write_rows(claim.where(row.due_ms <= self._due_at(now_ms)), id=ids)
        claimed = sql.select(*(row[name] for name in Claimed._fields)).where(row.id.in_(ids), row.claim == claim_id)
        return [Claimed(*found) for found in self._read(claimed.order_by(row.id))]

    def claimed_between(
        self, after_id: int, before_id: int, handlers: Collection[str], limit: int, *, set_aside: bool
    ) -> Sequence[Claimed]:
        row = self._columns
        rows = sql.select(*(row[name] for name in Claimed._fields)).where(row.id > after_id, row.id < before_id)
        is_claimed = row.first_claimed_ms.is_not(None) | row.request_id.like(f"{REQUEST_ID_PREFIX}%")
        rows = rows.where(
            row.handler.in_(handlers), is_claimed, row.due_ms.is_(None) if set_aside else row.due_ms.is_not(None)
        )
        fitting = ids_that_fit(self._sizes(rows.order_by(row.id).limit(limit)))
        return [Claimed(*found) for found in self._read(rows.order_by(row.id).limit(len(fitting)))] if fitting else []

    def pin(self, row: Claimed, job: bytes) -> bytes | None:
        is_row, stored = self._is_row(row), self._columns.job
        self._write(self._table.update().where(is_row, sql.func.length(stored) == len(row.job)).values(job=job))
        return next((found for (found,) in self._read(sql.select(stored).where(is_row))), None)

    def delete(self, rows: Sequence[Claimed]) -> None:
        self._write_rows(self._table.delete(), **_keys(rows))

    def set_aside(self, row: Claimed, error: str) -> None:
        self._write(self._table.update().where(self._is_row(row)).values(due_ms=None, error=error))

    def record_error(self, rows: Sequence[Claimed], error: str) -> None:
        self._write_rows(self._table.update().values(error=error), **_keys(rows))

    def hold(self, row: Claimed, error: str, until_ms: int) -> None:
        waiting = self._table.update().where(self._is_row(row), self._columns.due_ms.is_not(None))
        self._write(waiting.values(error=error, due_ms=self._due_at(until_ms)))

    def count(self) -> tuple[int, int | None, int]:
        row = self._columns
        oldest = sql.func.min(sql.case((row.due_ms.is_not(None), row.written_ms)))
        ((waiting, oldest_ms, rows),) = self._read(sql.select(sql.func.count(row.due_ms), oldest, sql.func.count()))
        return waiting, oldest_ms, rows - waiting

    def rows_set_aside(self) -> Sequence[SetAside]:
        row = self._columns
        rows = sql.select(*(row[name] for name in SetAside._fields)).where(row.due_ms.is_(None)).order_by(row.id)
        return [SetAside(*found) for found in self._read(rows)]

    def retry(self, row_id: int) -> bool:
        renew = self._table.update().values(due_ms=self._due_at(0), claim=None, first_claimed_ms=None)
        return self._change_set_aside(renew, row_id)

    def discard(self, row_id: int) -> bool:
        return self._change_set_aside(self._table.delete(), row_id)

    def _change_set_aside(self, change: sql.Update | sql.Delete, row_id: int) -> bool:
        is_row = (self._columns.id == row_id) & self._columns.due_ms.is_(None)
        # The read comes first, because on MySQL the write would wait if the id is that of an uncommitted row.
        return bool(self._read(sql.select(self._columns.id).where(is_row)) and self._write(change.where(is_row)))

    def use_autocommit(self) -> None:
        """Does nothing, because each operation has a transaction of its own."""

    def rest(self) -> None:
        """Does nothing, because the engine's pool manages the connections."""

    def _due_at(self, time_ms: int) -> sql.ColumnElement[int]:
        """Returns the value of `due_ms` for a row that is due at this time."""
        offsets = (
            (self._columns.request_id.like(f"{prefix}%{suffix}"), sql.literal(time_ms + offset_ms, sql.BigInteger()))
            for prefix, suffix, offset_ms in DUE_OFFSETS_MS
        )
        return sql.case(*offsets, else_=sql.literal(time_ms, sql.BigInteger()))

    def _is_row(self, row: Claimed) -> sql.ColumnElement[bool]:
        return (self._columns.id == row.id) & (self._columns.request_id == row.request_id)

    def _write_rows(self, change: sql.Update | sql.Delete, **keys: Sequence[int | str]) -> None:
        """Changes several rows. `keys` lists their values for some columns, of which `id` is the first."""

        def write(connection: sql.Connection) -> None:
            if connection.dialect.name not in mysql.NAMES:
                connection.execute(change.where(*(self._columns[name].in_(keys[name]) for name in keys)))
            elif ascending := sorted(zip(*keys.values(), strict=True)):
                is_one = (self._columns[name] == sql.bindparam(f"its_{name}") for name in keys)
                each = [{f"its_{name}": value for name, value in zip(keys, row, strict=True)} for row in ascending]
                connection.execute(change.where(*is_one), each)

        self._transact(write)

    def _read(self, statement: sql.Executable) -> Sequence[Any]:
        rows: Sequence[Any] = self._transact(lambda connection: connection.execute(statement).all())
        return rows

    def _write(self, statement: sql.Executable) -> int:
        changed: int = self._transact(lambda connection: connection.execute(statement).rowcount)
        return changed
