import socket
import tempfile
import unittest

import pytest
import sqlalchemy as sql
from sqlalchemy.dialects import mysql
from sqlalchemy.orm import Session

from raftsched.client import AccessMode, InvalidField, JobSpec, PermissionDenied, Role, SyncClient, Unavailable, Worker
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster
from tests.unit.outbox.contract import RelayContract, later
from tests.waiting import until

app = Worker(namespace="shop")
metadata = sql.MetaData()
outbox = Outbox(metadata)


@app.task
def ship(order: int) -> None: ...


class WithSqlite(unittest.TestCase):
    def setUp(self):
        self.engine = sql.create_engine(f"sqlite:///{self.enterContext(tempfile.TemporaryDirectory())}/shop.db")
        self.addCleanup(self.engine.dispose)
        metadata.create_all(self.engine)

    def write(self, *specs, request_id=None):
        with self.engine.begin() as connection:
            outbox.add(connection, *specs, request_id=request_id)


class TestRelay(RelayContract, WithSqlite):
    def relay(self, **timing):
        return outbox.relay(self.engine, self.cluster.client, **timing)


class TestSessions(WithSqlite):
    def test_only_committed_calls_become_jobs(self):
        cluster = self.enterContext(LocalCluster(app))
        with Session(self.engine) as session:
            outbox.add(session, ship.prepare(1))
            session.rollback()
            outbox.add(session, ship.prepare(2))
            outbox.add(session)
            session.commit()
        assert outbox.relay(self.engine, app.client).hand_over() == 1
        assert cluster.sent(ship) == [{"order": 2}]
        assert cluster.jobs()[0].namespace == "shop"

    def test_a_running_relay_outlasts_a_database_that_fails(self):
        cluster = self.enterContext(LocalCluster())
        metadata.drop_all(self.engine)
        with self.assertLogs("raftsched") as logs, outbox.relay(self.engine, cluster.client, poll=0.01).running():
            until(lambda: logs.records, "the relay complains")
            metadata.create_all(self.engine)
            self.write(JobSpec("mail"))
            until(cluster.jobs, "the job arrives")

    def test_a_relay_with_a_workers_token_leaves_the_rows_to_others(self):
        cluster = self.enterContext(LocalCluster())
        tokens = [cluster.client.create_token(role.name, role).token for role in (Role.WORKER, Role.EDITOR, Role.ADMIN)]
        cluster.client.set_access_mode(AccessMode.ENFORCE)
        clients = [self.enterContext(SyncClient(token=token)) for token in tokens[:2]]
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

    def test_rows_wait_while_the_cluster_is_unavailable(self):
        self.write(JobSpec("mail"))
        with socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            with SyncClient([f"127.0.0.1:{silent.getsockname()[1]}"], timeout_s=0.1) as client:
                relay = outbox.relay(self.engine, client)
                with pytest.raises(Unavailable):
                    relay.hand_over()
        assert (relay.backlog().waiting, relay.backlog().set_aside) == (1, 0)


def test_the_wrong_kind_of_session_is_refused() -> None:
    with pytest.raises(InvalidField, match="await aadd"):
        outbox.add(object(), JobSpec("mail"))


def test_mysql_gets_a_column_that_holds_any_payload() -> None:
    assert "job BLOB(16777215) NOT NULL" in str(sql.schema.CreateTable(outbox.table).compile(dialect=mysql.dialect()))
