"""The tests of SQLAlchemy's outbox that hold on every database. Test modules subclass them."""

import contextlib
import socket
import tempfile
import threading
import unittest
from unittest import mock

import pytest
import sqlalchemy as sql
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker

from raftsched.client import InvalidField, JobSpec, PermissionDenied, Role, SyncClient, Unavailable, Worker
from raftsched.outbox.sqlalchemy import Outbox
from tests.shop.roles import ClusterWithRoles
from tests.unit.outbox.contract import RelayContract, later
from tests.waiting import EXPIRING_S, until


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


app = Worker()
metadata = Base.metadata
outbox = Outbox(metadata)


@app.task
def ship(order: int) -> None: ...


class WithDatabase(unittest.TestCase):
    """Uses SQLite, unless a subclass overrides `new_database`."""

    def setUp(self):
        self.engine = self.new_engine()

    def new_database(self):
        """Returns the URL of an empty database."""
        return f"sqlite:///{self.enterContext(tempfile.TemporaryDirectory())}/shop.db"

    def new_engine(self, **options):
        engine = sql.create_engine(self.new_database(), **options)
        self.addCleanup(engine.dispose)
        metadata.create_all(engine)
        return engine

    def client(self):
        """Returns the application's client for its present token, and closes it when the test ends."""
        return self.enterContext(app.client)

    def write(self, *specs, request_id=None):
        with self.engine.begin() as connection:
            outbox.add(connection, *specs, request_id=request_id)


class RelayCases(RelayContract, WithDatabase):
    app = app
    change = WithDatabase.write

    def test_a_repeated_transaction_with_a_request_id_does_not_undo_a_later_change(self):
        first = self.digest(), JobSpec("mail"), self.digest(1)
        self.write(*first, request_id="order-1")
        self.write(self.digest(2))
        self.write(*first, request_id="order-1")
        assert (self.relay().hand_over(), self.schedules()) == (7, {"digest@ada": 2})

    def test_a_repeated_transaction_keeps_the_request_ids_of_its_calls(self):
        order, other = (ship.using(request_id=one, delay=60) for one in ("order-1", "order-2"))
        for _ in range(2):
            self.write(order.prepare(1), other.prepare(2), order.prepare(3), ship.using(delay=60).prepare(4))
        assert (self.relay().hand_over(), len(self.cluster.jobs())) == (8, 5)

    def relay(self, **timing):
        return outbox.relay(self.engine, self.client(), **timing)


class SessionCases(WithDatabase):
    def test_only_committed_calls_become_jobs(self):
        self.enterContext(mock.patch.object(app, "namespace", "shop"))
        cluster = self.enterContext(ClusterWithRoles(app))
        app.token = cluster.client.create_token("shop", Role.EDITOR, namespace="shop").token
        with Session(self.engine) as session:
            outbox.add(session, ship.prepare(1))
            session.rollback()
            outbox.add(session, ship.prepare(2))
            outbox.add(session)
            session.commit()
        assert outbox.relay(self.engine, self.client()).hand_over() == 1
        assert cluster.sent(ship) == [{"order": 2}]
        assert cluster.jobs()[0].namespace == "shop"

    def test_a_running_relay_outlasts_a_database_that_fails(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        metadata.drop_all(self.engine)
        with self.assertLogs("raftsched") as logs, outbox.relay(self.engine, self.client(), poll=0.01).running():
            until(lambda: logs.records, "the relay complains")
            metadata.create_all(self.engine)
            self.write(JobSpec("mail"))
            until(cluster.jobs, "the job arrives")

    def test_run_outlasts_an_error_that_sqlalchemy_does_not_wrap(self):
        cluster, stop = self.enterContext(ClusterWithRoles(app)), threading.Event()
        self.write(JobSpec("mail"))

        self.engine.dispose()
        sql.event.listen(self.engine, "do_connect", mock.Mock(side_effect=[LookupError("starting up"), None]))
        sql.event.listen(self.engine, "before_execute", lambda _, sent, *__: sent.is_delete and stop.set())
        with self.assertLogs("raftsched", "WARNING") as logs:
            outbox.relay(self.engine, self.client(), poll=0.01).run(stop)
        assert (len(cluster.jobs()), logs.records[0].exc_info[0]) == (1, LookupError)

    def test_a_relay_with_a_workers_token_leaves_the_rows_to_others(self):
        tokens = self.enterContext(ClusterWithRoles(app)).tokens
        clients = [self.enterContext(SyncClient(token=token)) for token in (tokens.worker, tokens.editor)]
        of_worker, of_editor = (outbox.relay(self.engine, client) for client in clients)
        for _ in range(2):
            self.write(JobSpec("mail", delay=60))
            with pytest.raises(PermissionDenied):
                of_worker.hand_over()
        assert of_editor.hand_over() == 1
        self.write(JobSpec("mail", depends_on=[999]))
        with later(minutes=1), self.assertLogs("raftsched", "ERROR"):
            assert of_editor.hand_over() == 1
        assert [row.error.partition(":")[0] for row in of_editor.set_aside()] == ["JobNotFound"]

    def test_a_relay_with_a_workers_token_warns_only_of_rows_that_no_other_relay_sends(self):
        tokens = self.enterContext(ClusterWithRoles(app)).tokens
        clients = [self.enterContext(SyncClient(token=token)) for token in (tokens.worker, tokens.editor)]
        of_worker, of_editor = (outbox.relay(self.engine, client, claim=3600) for client in clients)

        def run_one_round():
            of_worker.run(mock.Mock(wait=mock.Mock(side_effect=[False, True])))

        self.write(JobSpec("mail"))
        with self.assertLogs("raftsched.outbox", "WARNING"):
            run_one_round()
        with self.assertNoLogs("raftsched.outbox", "WARNING"):
            run_one_round()
        with later(hours=3):
            with self.assertLogs("raftsched.outbox", "WARNING"):
                run_one_round()
            assert of_editor.hand_over() == 1
            with self.assertNoLogs("raftsched.outbox", "WARNING"):
                run_one_round()

    def test_rows_wait_while_the_cluster_is_unavailable(self):
        self.write(JobSpec("mail"))
        with socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            with SyncClient([f"127.0.0.1:{silent.getsockname()[1]}"], timeout_s=EXPIRING_S) as client:
                relay = outbox.relay(self.engine, client)
                with pytest.raises(Unavailable):
                    relay.hand_over()
        assert (relay.backlog().waiting, relay.backlog().set_aside) == (1, 0)


def count_rows(engine):
    with engine.connect() as connection:
        return connection.scalar(sql.select(sql.func.count()).select_from(outbox.table))


class TransactionCases(WithDatabase):
    def test_a_savepoint_after_a_write_follows_both_rollbacks(self):
        for is_committed in (False, True):
            session = scoped_session(sessionmaker(self.engine))
            session.add(Order())
            with session.begin_nested():
                outbox.add(session, JobSpec("kept"))
            with contextlib.suppress(KeyError), session.begin_nested():
                outbox.add(session, JobSpec("dropped"))
                raise KeyError
            (session.commit if is_committed else session.rollback)()
            assert count_rows(self.engine) == is_committed

    def test_autocommit_is_refused(self):
        of_driver = {"isolation_level": None} if self.engine.name == "sqlite" else {"autocommit": True}
        for engine in (
            self.engine.execution_options(isolation_level="AUTOCOMMIT"),
            self.new_engine(isolation_level="AUTOCOMMIT"),
            self.new_engine(connect_args=of_driver),
        ):
            for open_one in (engine.begin, sessionmaker(engine).begin):
                with open_one() as session, pytest.raises(InvalidField, match=r"^session: is in autocommit mode"):
                    outbox.add(session, JobSpec("mail"))
            assert count_rows(engine) == 0

    def test_a_session_that_writes_to_another_database_is_refused(self):
        new_session = sessionmaker(self.engine, binds={Order: self.new_engine()})
        steps = (
            lambda session: outbox.add(session, JobSpec("mail")),
            lambda session: session.execute(sql.insert(Order)),
        )
        for first, second in (steps, steps[::-1]):
            with new_session() as session:
                first(session)
                with pytest.raises(InvalidField, match="to another database"):
                    second(session)
        with pytest.raises(InvalidField, match="to another database"), new_session.begin() as session:  # noqa: PT012
            outbox.add(session, JobSpec("mail"))
            session.add(Order())
        assert count_rows(self.engine) == 0

    def test_a_session_may_read_another_database_and_write_to_it_in_other_transactions(self):
        with Session(binds={Order: self.new_engine(), outbox.table: self.engine}) as session:
            for _ in range(2):
                session.add(Order())
                session.commit()
                session.get(Order, 1)
                outbox.add(session, JobSpec("mail"))
                session.commit()
        assert count_rows(self.engine) == 2
