"""The outbox on real PostgreSQL: exactly the committed jobs exist, each once, whichever process is killed."""

import asyncio
import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest
import sqlalchemy as sql
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine

from raftsched.client import InvalidField, JobSpec, Role, SyncClient, TlsFiles, Worker
from raftsched.outbox import Backlog
from raftsched.outbox.sqlalchemy import Outbox
from tests.cluster.harness import Cluster
from tests.cluster.shops import django_environment, started
from tests.postgres import Postgres
from tests.shop import MANAGE, alchemy
from tests.shop.roles import ClusterWithRoles
from tests.waiting import eventually, until

app = Worker()


@app.task
def ship(order: int) -> None: ...


# A relay's DELETE waits while the test holds this lock. A kill then hits the relay after it has registered the jobs,
# and before it has deleted their rows.
TRAP = """
CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$;
CREATE TRIGGER trap BEFORE DELETE ON raftsched_outbox EXECUTE FUNCTION wait_for_test()
"""
TRAPPED = """
SELECT pid, application_name FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND NOT granted
"""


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


def value(connection: psycopg.Connection[Any], query: str) -> Any:
    return connection.execute(query).fetchone()[0]


@contextmanager
def trapped_relay(connection: psycopg.Connection[Any]) -> Iterator[str]:
    """Yields the name of a relay that has registered jobs and is blocked in its DELETE. That DELETE is aborted."""
    connection.execute("SELECT pg_advisory_lock(1)")
    backend, name = until(lambda: connection.execute(TRAPPED).fetchone(), "a relay is about to delete")
    yield name
    connection.execute("SELECT pg_terminate_backend(%s, 60000)", [backend])
    connection.execute("SELECT pg_advisory_unlock(1)")


@pytest.mark.parametrize("library", ["django", "sqlalchemy"])
@pytest.mark.parametrize(("transactions", "rounds"), [(150, 1), pytest.param(10_000, 10, marks=pytest.mark.soak)])
def test_exactly_the_committed_jobs_exist_after_kills(
    cluster: Cluster, postgres: Postgres, database: str, library: str, transactions: int, rounds: int
) -> None:
    addresses = list(cluster.addresses.values())
    if library == "django":
        environment = django_environment(postgres, database, cluster, {}, OUTBOX=True, RELAY={"claim": 1})
        write, relay = [sys.executable, "-m", "tests.shop.write_orders"], [*MANAGE, "raftsched_outbox", "relay"]
    else:
        environment, url = {"RAFTSCHED_NODES": ",".join(addresses)}, postgres.url(database)
        alchemy.metadata.create_all(sql.create_engine(url, poolclass=sql.NullPool))
        write, relay = ([sys.executable, "-m", alchemy.__name__, role, url] for role in ("write", "relay"))
    with admin_of(cluster) as client:
        editor = client.create_token("relay", Role.EDITOR, namespace="default", queues=["default"]).token
    with postgres.connect(database) as connection:
        connection.execute(TRAP)
        # The writer has no token, because it never calls the cluster.
        of_relay = environment | cluster.protection.environment(editor)
        relays = {name: started(cluster, name, relay, {**of_relay, "PGAPPNAME": name}) for name in ("one", "two")}
        writer = started(cluster, "writer", write, environment)

        def wait_for_transactions(progress: float) -> None:
            begun = "SELECT last_value FROM shop_order_id_seq"
            wanted = max(progress * transactions / rounds, value(connection, begun) + 20)
            until(lambda: writer.require_alive() or value(connection, begun) >= wanted, "orders are written", 180)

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
        # Once the writer's backend is gone, any commit that the writer sent before it was killed has finished.
        writers = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = ''"
        until(lambda: value(connection, f"{writers} AND backend_type = 'client backend'") == 1, "the writer has left")
        until(lambda: not value(connection, "SELECT count(*) FROM raftsched_outbox"), "the outbox is empty")
        committed = [order for (order,) in connection.execute("SELECT id FROM shop_order ORDER BY id")]
    with admin_of(cluster) as client:
        ordered = sorted(json.loads(job.payload)["order"] for job in client.list(page_size=1000, linearizable=True))
    assert ordered == committed
    assert len(committed) >= 0.9 * transactions - rounds
    assert all(order % 10 for order in committed)


async def test_an_asynchronous_application_writes_and_relays(
    local: ClusterWithRoles, postgres: Postgres, database: str
) -> None:
    engine, outbox = create_async_engine(postgres.url(database)), alchemy.outbox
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
        assert [one.payload for one in client.list()] == [b"2"]
    await engine.dispose()


def test_a_relay_leaves_a_connection_that_stays_read_only(
    local: ClusterWithRoles, postgres: Postgres, database: str, caplog: pytest.LogCaptureFixture
) -> None:
    engine = sql.create_engine(postgres.url(database))
    alchemy.metadata.create_all(engine)
    with engine.begin() as connection:
        alchemy.outbox.add(connection, JobSpec("ship"))
        # The pool's only connection now acts like one to a primary that has been demoted.
        connection.exec_driver_sql("SET default_transaction_read_only = on")
    with alchemy.outbox.relay(engine, app.client, poll=0.01).running():
        until(local.jobs, "the job arrives")
    assert "read-only transaction" in caplog.text
    engine.dispose()


def test_a_driver_in_autocommit_mode_is_refused(postgres: Postgres, database: str) -> None:
    engine = sql.create_engine(postgres.url(database), connect_args={"autocommit": True}, poolclass=sql.NullPool)
    with engine.begin() as connection, pytest.raises(InvalidField, match="autocommit mode"):
        alchemy.outbox.add(connection, JobSpec("ship"))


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
