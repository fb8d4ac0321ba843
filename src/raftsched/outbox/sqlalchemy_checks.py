"""Refuses the SQLAlchemy transactions in which an outbox row could be committed although the transaction is not.

SQLAlchemy does not record which databases a session has written to, or whether SQLite had begun a transaction before a
savepoint. The event listeners here record both. They change nothing in a transaction that has no outbox row.
"""

from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

import sqlalchemy as sql
from sqlalchemy.orm import Session, SessionTransaction

from raftsched.client.errors import InvalidField

_AUTOCOMMIT = (
    "is in autocommit mode, in which a rollback would not remove the job; use a connection with another isolation_level"
)
_SAVEPOINT_FIRST = (
    "is in a savepoint that sqlite3 opened outside a transaction, so a rollback would not remove the job; write a row"
    " before the savepoint, or create the engine as SQLAlchemy's manual on SQLite transactions describes"
)
_SEVERAL_DATABASES = (
    "writes to the outbox and to another database, and one commit could fail after the other; bind the outbox's table"
    " to the engine of the other rows, or use twophase=True"
)
# The key in `Connection.info` that says whether the outermost savepoint was opened outside a transaction.
_IS_SAVEPOINT_FIRST = "raftsched.is_savepoint_first"


@dataclass
class _Writes:
    """The engines that a session's transaction has written to. With `has_jobs`, there is exactly one."""

    engines: set[sql.Engine] = field(default_factory=set)
    has_jobs: bool = False


# All connections of a session's outermost transaction share that transaction's record.
_of_transaction: WeakKeyDictionary[SessionTransaction, _Writes] = WeakKeyDictionary()
_of_connection: WeakKeyDictionary[sql.Connection, _Writes] = WeakKeyDictionary()


def check_transaction(connection: sql.Connection) -> None:
    """Raises InvalidField unless a row that is inserted on this connection shares the fate of its transaction.

    From then on, the session's transaction also raises InvalidField for a write to another database.
    """
    if _is_autocommit(connection):
        raise InvalidField(_AUTOCOMMIT, field="session")
    if connection.in_nested_transaction() and connection.info.get(_IS_SAVEPOINT_FIRST):
        raise InvalidField(_SAVEPOINT_FIRST, field="session")
    if (writes := _of_connection.get(connection)) is not None:
        _require_one_database(writes, connection)
        writes.engines.add(connection.engine)
        writes.has_jobs = True


def _is_autocommit(connection: sql.Connection) -> bool:
    if not connection.in_transaction():
        # The transaction is begun before the check, as the insert would begin it anyway. An application's event
        # listener may then send BEGIN itself, which changes the result.
        connection.begin()
    if connection.dialect.name == "sqlite":
        driver: Any = connection.connection.driver_connection
        # The attribute `autocommit` exists from Python 3.12 on.
        begins_itself = driver.isolation_level is not None and getattr(driver, "autocommit", None) is not True
        return not (driver.in_transaction or begins_itself)
    try:
        return connection.dialect.detect_autocommit_setting(connection.connection)
    except (AttributeError, NotImplementedError):
        # SQLAlchemy before 2.0.43 and some dialects cannot ask the driver, and know only the configured level.
        return connection._is_autocommit_isolation()


def _require_one_database(writes: _Writes, connection: sql.Connection) -> None:
    if writes.engines - {connection.engine}:
        raise InvalidField(_SEVERAL_DATABASES, field="session")


@sql.event.listens_for(sql.Engine, "savepoint")
def _record_savepoint(connection: sql.Connection, _name: str | None) -> None:
    # By default sqlite3 sends BEGIN only before the first write. A savepoint before that write is outside any
    # transaction, so releasing it commits. This is recorded for `check_transaction`.
    if connection.dialect.name == "sqlite" and not connection.in_nested_transaction():
        driver = connection.connection.driver_connection
        connection.info[_IS_SAVEPOINT_FIRST] = not getattr(driver, "in_transaction", True)


@sql.event.listens_for(Session, "after_begin")
def _record_connection(session: Session, _transaction: SessionTransaction, connection: sql.Connection) -> None:
    if not session.twophase and (outermost := session.get_transaction()) is not None:
        _of_connection[connection] = _of_transaction.setdefault(outermost, _Writes())


@sql.event.listens_for(sql.Engine, "before_execute")
def _record_write(connection: sql.Connection, statement: object, *_: object) -> None:
    if getattr(statement, "is_dml", False) and (writes := _of_connection.get(connection)) is not None:
        if writes.has_jobs:
            _require_one_database(writes, connection)
        writes.engines.add(connection.engine)
