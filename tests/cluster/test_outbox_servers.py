"""The tests of SQLAlchemy's outbox, on each server. `tests/unit/outbox` runs them on SQLite."""

import contextlib
import functools
import itertools

import pytest
import sqlalchemy as sql

from tests.unit.outbox import signal_cases
from tests.unit.outbox import sqlalchemy_cases as cases
from tests.unit.outbox.contract import DIGEST
from tests.unit.outbox.server_contract import LOCK_TESTS, ServerContract, mails


@functools.cache
def shared_database(server, number):
    """Returns a database's URL. A new database for each test would take longer than the test."""
    server.create_database(name := f"outbox_{number}")
    return server.url(name)


class OnServer:
    """pytest cannot parametrize a TestCase, so each server has subclasses."""

    vendor: str
    # The server's fixture, if it is not the vendor's own.
    fixture = ""

    @pytest.fixture(autouse=True)
    def _server(self, request):
        self.server = request.getfixturevalue(self.fixture or {"postgresql": "postgres", "mysql": "mysql"}[self.vendor])
        self.numbers = itertools.count()

    def new_database(self):
        url = shared_database(self.server, next(self.numbers))
        cases.metadata.drop_all(sql.create_engine(url, poolclass=sql.NullPool))
        return url


class RelayOnServer(OnServer, ServerContract):
    @contextlib.contextmanager
    def open_transaction(self, *specs):
        with sql.create_engine(self.engine.url, poolclass=sql.NullPool).begin() as connection:
            cases.outbox.add(connection, *specs)
            yield

    @contextlib.contextmanager
    def after_writes(self, call):
        def listener(_connection, _cursor, statement, *_):
            if statement.startswith(("UPDATE", "DELETE")):
                call()

        sql.event.listen(self.engine, "after_cursor_execute", listener)
        yield
        sql.event.remove(self.engine, "after_cursor_execute", listener)

    def use_isolation(self, level):
        self.engine = sql.create_engine(self.engine.url, isolation_level=level)
        self.addCleanup(self.engine.dispose)

    def execute(self, statement):
        with sql.create_engine(self.engine.url, poolclass=sql.NullPool).begin() as connection:
            result = connection.exec_driver_sql(statement)
            return result.all() if result.returns_rows else []

    def test_a_listener_of_the_engine_may_have_begun_the_transaction(self):
        self.write(*mails(3))
        query = f"SELECT * FROM {cases.outbox.table.name}"
        sql.event.listen(self.engine, "checkout", lambda connection, *_: connection.cursor().execute(query))
        with self.open_transaction(*mails(1)):
            assert self.relay().hand_over() == 3

    def test_the_changes_of_a_schedule_arrive_in_the_order_in_which_they_locked_a_row(self):
        lock = sql.select(cases.Order).with_for_update()
        with self.engine.begin() as connection:
            connection.execute(sql.insert(cases.Order))
        with self.engine.connect() as last, self.engine.connect() as first:
            # The transaction that commits last has begun first, and has written to the outbox first.
            cases.outbox.add(last, self.digest(0, "bob"))
            for user, connection in enumerate((first, last)):
                connection.execute(lock)
                cases.outbox.add(connection, self.digest(), self.digest(user))
                connection.commit()
                self.relay()._claim()
        self.change(self.digest(2, "bob"), DIGEST.prepare_resume("ada"))
        assert (self.relay().hand_over(), self.schedules()) == (7, {"digest@ada": 1, "digest@bob": 2})


class TestRelayOnPostgres(RelayOnServer, cases.RelayCases):
    vendor = "postgresql"


class TestRelayOnMySql(RelayOnServer, cases.RelayCases):
    vendor = "mysql"


class TestRelayOnMariaDb(RelayOnServer, cases.RelayCases):
    vendor, fixture = "mysql", "mariadb"

    def setUp(self):
        super().setUp()
        assert self.execute("SELECT @@innodb_snapshot_isolation") == [(1,)]


for _name in dir(TestRelayOnMariaDb):
    if _name.startswith("test_") and _name not in LOCK_TESTS:
        setattr(TestRelayOnMariaDb, _name, None)


class TestSignalsOnPostgres(OnServer, signal_cases.SignalCases):
    vendor = "postgresql"


class TestSignalsOnMySql(OnServer, signal_cases.SignalCases):
    vendor = "mysql"


class TestSessionsOnPostgres(OnServer, cases.SessionCases, cases.TransactionCases):
    vendor = "postgresql"


class TestSessionsOnMySql(OnServer, cases.SessionCases, cases.TransactionCases):
    vendor = "mysql"
