"""SQLAlchemy's outbox on SQLite. tests/cluster/test_outbox_servers.py runs the shared cases on servers."""

import pytest
import sqlalchemy as sql
from sqlalchemy.orm import Session

from raftsched.client import InvalidField, JobSpec
from tests.unit.outbox import signal_cases
from tests.unit.outbox import sqlalchemy_cases as cases
from tests.unit.outbox.sqlalchemy_cases import count_rows, outbox


class TestRelay(cases.RelayCases):
    pass


class TestSessions(cases.SessionCases, cases.TransactionCases, signal_cases.RoleCases):
    pass


class TestSignals(signal_cases.SignalCases):
    pass


class TestSqlitesDriver(cases.WithDatabase):
    def test_a_savepoint_whose_release_would_commit_is_refused(self):
        with Session(self.engine) as session:
            with session.begin_nested(), session.begin_nested(), pytest.raises(InvalidField, match="in a savepoint"):
                outbox.add(session, JobSpec("mail"))
            outbox.add(session, JobSpec("mail"))
        assert count_rows(self.engine) == 0

    def test_an_engine_that_sends_begin_itself_is_accepted(self):
        engine = self.new_engine(connect_args={"isolation_level": None})
        sql.event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
        with Session(engine) as session, session.begin_nested():
            outbox.add(session, JobSpec("rolled-back"))
        with engine.connect() as connection:
            outbox.add(connection, JobSpec("committed"))
            connection.commit()
        assert count_rows(engine) == 1


def test_the_wrong_kind_of_session_is_refused() -> None:
    with pytest.raises(InvalidField, match="await aadd"):
        outbox.add(object(), JobSpec("mail"))
