"""The outbox on real servers: exactly the committed jobs exist, each once, whichever process is killed."""

import asyncio
import json
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import sqlalchemy as sql
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine

from raftsched.client import InvalidField, JobSpec, JobState, Role, SyncClient, TlsFiles, Worker
from raftsched.outbox import Backlog
from raftsched.outbox.sqlalchemy import Outbox
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.cluster.shops import django_environment, started
from tests.mysql import MySql
from tests.postgres import Postgres
from tests.shop import MANAGE, alchemy
from tests.shop.roles import ClusterWithRoles
from tests.waiting import eventually, until

DJANGO_COMMANDS = {
    "write": [sys.executable, "-m", "tests.shop.write_orders"],
    "relay": [*MANAGE, "raftsched_outbox", "relay"],
}

app = Worker()


@app.task
def ship(order: int) -> None: ...


class Statements(NamedTuple):
    """The SQL with which a test controls a server's other sessions. A session has its process's name as its user."""

    create_user: str
    # After `trap`, a relay's DELETE waits while the test holds the lock. A kill then hits the relay after it has
    # registered the jobs, and before it has deleted their rows.
    trap: tuple[str, ...]
    lock: str
    unlock: str
    # These select the id and the user of sessions: of all, and of those that wait for the lock.
    sessions: str
    trapped: str
    end_session: str


STATEMENTS = {
    "postgresql": Statements(
        create_user="CREATE USER {} SUPERUSER",
        trap=(
            "CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql"
            " AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$",
            "CREATE TRIGGER trap BEFORE DELETE ON raftsched_outbox EXECUTE FUNCTION wait_for_test()",
        ),
        lock="SELECT pg_advisory_lock(1)",
        unlock="SELECT pg_advisory_unlock(1)",
        sessions="SELECT pid, usename FROM pg_stat_activity WHERE datname = current_database()",
        trapped="AND wait_event = 'advisory'",
        end_session="SELECT pg_terminate_backend({}, 60000)",
    ),
    "mysql": Statements(
        create_user="CREATE USER {0}; GRANT ALL ON *.* TO {0}",
        trap=(
            "CREATE TRIGGER trap BEFORE DELETE ON raftsched_outbox FOR EACH ROW"
            " DO GET_LOCK(DATABASE(), -1), RELEASE_LOCK(DATABASE())",
        ),
        lock="DO GET_LOCK(DATABASE(), -1)",
        unlock="DO RELEASE_LOCK(DATABASE())",
        sessions="SELECT id, user FROM performance_schema.processlist WHERE db = DATABASE()",
        trapped="AND state = 'User lock'",
        end_session="KILL {}",
    ),
}


@pytest.fixture
def local() -> Iterator[ClusterWithRoles]:
    """A cluster in this process, which enforces roles."""
    with ClusterWithRoles(app) as cluster:
        yield cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes that enforce roles."""
    with Cluster(tmp_path / "cluster", protected=True).running() as cluster:
        yield cluster


def admin_of(cluster: Cluster) -> SyncClient:
    tls = TlsFiles(cluster.protection.authority)
    return SyncClient(list(cluster.addresses.values()), credentials=tls, token=cluster.protection.admin_token)


def value(connection: sql.Connection, query: str) -> Any:
    return connection.exec_driver_sql(query).scalar()


@contextmanager
def trapped_relay(connection: sql.Connection) -> Iterator[str]:
    """Yields the name of a relay that has registered jobs and is blocked in its DELETE. That DELETE is aborted."""
    statements, execute = STATEMENTS[connection.dialect.name], connection.exec_driver_sql
    execute(statements.lock)
    trapped = f"{statements.sessions} {statements.trapped}"
    session, name = until(lambda: execute(trapped).first(), "a relay is about to delete")
    yield name
    # The server may notice the relay's death by itself.
    with suppress(sql.exc.OperationalError):
        execute(statements.end_session.format(session))
    until(lambda: session not in execute(statements.sessions).scalars().all(), "the relay's session has ended")
    execute(statements.unlock)


@pytest.mark.parametrize("library", ["django", "sqlalchemy"])
@pytest.mark.parametrize(("transactions", "rounds"), [(150, 1), pytest.param(10_000, 10, marks=pytest.mark.soak)])
def test_exactly_the_committed_jobs_exist_after_kills(
    cluster: Cluster, database_server: Postgres | MySql, database: str, library: str, transactions: int, rounds: int
) -> None:
    engine = sql.create_engine(database_server.url(database), isolation_level="AUTOCOMMIT", poolclass=sql.NullPool)
    statements = STATEMENTS[engine.name]
    if library == "django":
        environment = django_environment(database_server, database, cluster, {}, OUTBOX=True, RELAY={"claim": 1})
    else:
        environment = {"RAFTSCHED_NODES": ",".join(cluster.addresses.values())}
        alchemy.metadata.create_all(engine)
    with admin_of(cluster) as client:
        editor = client.create_token("relay", Role.EDITOR, namespace="default", queues=["default"]).token

    def start(name: str, role: str, variables: dict[str, str]) -> Process:
        for statement in statements.create_user.format(name).split(";"):
            connection.exec_driver_sql(statement)
        if library == "django":
            variables = variables | {
                "SHOP_DATABASE": json.dumps(database_server.django_keys(database) | {"USER": name})
            }
            command = DJANGO_COMMANDS[role]
        else:
            command = [sys.executable, "-m", alchemy.__name__, role, str(engine.url.set(username=name))]
        return started(cluster, name, command, environment | variables)

    with engine.connect() as connection:
        for statement in statements.trap:
            connection.exec_driver_sql(statement)
        # The writer has no token, because it never calls the cluster.
        of_relay, suffix = cluster.protection.environment(editor), database[-8:]
        relays = {name: start(name, "relay", of_relay) for name in (f"one_{suffix}", f"two_{suffix}")}
        writer = start(f"writer_{suffix}", "write", {})

        def wait_for_transactions(progress: float) -> None:
            last = "SELECT coalesce(max(id), 0) FROM shop_order"
            wanted = max(progress * transactions / rounds, value(connection, last) + 20)
            until(lambda: writer.require_alive() or value(connection, last) >= wanted, "orders are written", 180)

        for done in range(rounds):
            for process in (writer, *relays.values()):
                if not process.alive:
                    process.start()
            wait_for_transactions(done + 0.3)
            with trapped_relay(connection) as name:
                relays[name].kill()
            wait_for_transactions(done + 0.6)
            leader = cluster.nodes[cluster.leader()]
            leader.kill()
            if done % 2:
                # The other relay dies too, at any point of its round.
                for process in relays.values():
                    process.kill()
                relays[name].start()
            wait_for_transactions(done + 1)
            writer.kill()
            leader.start()
            cluster.wait_serving()

        # Once the writer's session is gone, any commit that the writer sent before it was killed has finished.
        def has_writer_left() -> bool:
            return all(user != writer.name for _, user in connection.exec_driver_sql(statements.sessions))

        until(has_writer_left, "the writer has left")
        until(lambda: not value(connection, "SELECT count(*) FROM raftsched_outbox"), "the outbox is empty")
        committed = connection.exec_driver_sql("SELECT id FROM shop_order ORDER BY id").scalars().all()
    with admin_of(cluster) as client:
        ordered = sorted(json.loads(job.payload)["order"] for job in client.list(page_size=1000, linearizable=True))
    assert ordered == committed
    assert len(committed) >= 0.9 * transactions - rounds
    assert all(order % 10 for order in committed)


async def test_an_asynchronous_application_writes_and_relays(
    local: ClusterWithRoles, database_server: Postgres | MySql, database: str
) -> None:
    engine, outbox = create_async_engine(database_server.async_url(database)), alchemy.outbox
    async with engine.begin() as connection:
        await connection.run_sync(alchemy.metadata.create_all)

    def job(order: int) -> JobSpec:
        return JobSpec("ship", payload=order, delay=3600)

    with SyncClient(token=local.tokens.editor) as client:
        async with outbox.relaying(engine, client, poll=0.02) as relay, AsyncSession(engine) as session:
            await outbox.aadd(session, job(1))
            await session.rollback()
            await outbox.aadd(session, job(2))
            savepoint = await session.begin_nested()
            await outbox.aadd(session, job(3))
            await savepoint.rollback()
            with pytest.raises(InvalidField, match="await aadd"):
                outbox.add(session, job(4))
            await session.commit()
            in_autocommit = async_sessionmaker(engine.execution_options(isolation_level="AUTOCOMMIT"))
            scoped = async_scoped_session(in_autocommit, asyncio.current_task)
            with pytest.raises(InvalidField, match="autocommit mode"):
                await outbox.aadd(scoped, job(5))
            await scoped.remove()

            async def is_empty() -> bool:
                return await asyncio.to_thread(relay.backlog) == Backlog(0, None, 0)

            await eventually(is_empty, "the outbox is empty")
            with pytest.raises(RuntimeError, match="to_thread"):
                relay.backlog()
            await outbox.aadd(session, job(6))
            async with engine.begin() as other:
                await outbox.aadd(other, *[job(7)] * 30)
            await eventually(is_empty, "the committed rows are sent beside the open transaction")
        assert [one.payload for one in client.list()] == [b"2", *[b"7"] * 30]
    await engine.dispose()


async def test_an_asynchronous_application_signals_and_cancels(
    local: ClusterWithRoles, database_server: Postgres | MySql, database: str
) -> None:
    engine, outbox = create_async_engine(database_server.async_url(database)), alchemy.outbox
    async with engine.begin() as connection:
        await connection.run_sync(alchemy.metadata.create_all)
    async with AsyncSession(engine) as session:
        await outbox.aadd(session, *(ship.using(job_name=name, delay=3600).prepare(1) for name in ("kept", "ended")))
        await session.commit()
        await outbox.aadd(session, ship.prepare_signal("paid", "cash", job="kept"), ship.prepare_cancel(job="kept"))
        await session.rollback()
        await outbox.aadd(session, ship.prepare_signal("paid", "card", job="kept"), ship.prepare_cancel(job="ended"))
        await session.commit()
    with SyncClient(token=local.tokens.editor) as client:
        async with outbox.relaying(engine, client, poll=0.02) as relay:

            async def is_empty() -> bool:
                return await asyncio.to_thread(relay.backlog) == Backlog(0, None, 0)

            await eventually(is_empty, "the outbox is empty")
        assert [one.state for one in client.list()] == [JobState.SCHEDULED, JobState.CANCELLED]
        assert not client.signal("kept", "paid", "card")
    await engine.dispose()


def test_a_relay_leaves_a_connection_that_stays_read_only(
    local: ClusterWithRoles, database_server: Postgres | MySql, database: str, caplog: pytest.LogCaptureFixture
) -> None:
    engine = sql.create_engine(database_server.url(database))
    alchemy.metadata.create_all(engine)
    with engine.begin() as connection:
        alchemy.outbox.add(connection, JobSpec("ship"))
        # The pool's only connection now acts like one to a primary that has been demoted.
        setting = "transaction_read_only" if engine.name == "mysql" else "default_transaction_read_only"
        connection.exec_driver_sql(f"SET {setting} = on")
    with alchemy.outbox.relay(engine, app.client, poll=0.01).running():
        until(local.jobs, "the job arrives")
    assert re.search("read.only transaction", caplog.text, re.IGNORECASE)
    engine.dispose()


@pytest.mark.usefixtures("local")
def test_the_changes_of_a_schedule_arrive_in_the_order_of_their_commits(postgres: Postgres, database: str) -> None:
    metadata, engine = sql.MetaData(), sql.create_engine(postgres.url(database))
    outbox = Outbox(metadata)
    metadata.create_all(engine)
    with engine.connect() as last, engine.connect() as first:
        outbox.add(last, ship.recurring("a", every=60).prepare(0))
        last.rollback()
        outbox.add(last, ship.prepare_unschedule("a"), ship.recurring("a", every=60).prepare(2))
        outbox.add(first, ship.recurring("a", every=60).prepare(1))
        first.commit()
        last.commit()
    assert outbox.relay(engine, app.client).hand_over() == 3
    assert [ship.arguments(one.job.payload) for one in ship.schedules()] == [{"order": 2}]
    engine.dispose()
