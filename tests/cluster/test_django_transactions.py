"""The shop's checks of transactions and the outbox, on each server. `tests/unit/django` runs them on SQLite."""

import json
import os
import subprocess
import uuid

import pytest

from tests.cluster.processes import ROOT
from tests.mysql import MySql
from tests.postgres import Postgres
from tests.shop import MANAGE, SETTINGS
from tests.unit.outbox.server_contract import LOCK_TESTS

GENERATED = "tests.shop.checks.check_generated_transactions"
EXAMPLES = "tests.shop.checks.check_transactions"
CHECKS = "tests.shop.checks.check_"


def run_checks(*modules: str, **variables: str) -> None:
    command = [*MANAGE, "test", "--no-input", *modules]
    environment = {**os.environ, **SETTINGS, **variables}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def two_databases(server: Postgres | MySql) -> dict[str, str]:
    # Django connects to a MySQL database before it creates the test's own.
    for name in (names := [f"shop_{uuid.uuid4().hex}" for _ in range(2)]):
        server.create_database(name)
    archive = {"archive": {"NAME": names[1]}}
    return {"SHOP_DATABASE": json.dumps(server.django_keys(names[0])), "SHOP_MORE_DATABASES": json.dumps(archive)}


def test_generated_transactions(database_server: Postgres | MySql) -> None:
    failed_statement = f"{EXAMPLES}.Commits.test_a_job_follows_the_rows_after_a_failed_statement"
    run_checks(GENERATED, failed_statement, f"{CHECKS}signals", f"{CHECKS}cancels", **two_databases(database_server))


def test_the_outbox(database_server: Postgres | MySql) -> None:
    others = f"{CHECKS}outbox.StrandedRows", f"{CHECKS}named_schedules", f"{CHECKS}sending.ThroughTheOutbox"
    others += (f"{EXAMPLES}.OutboxAndAnotherDatabase", f"{EXAMPLES}.InATestCase")
    run_checks("tests.shop.checks.outbox_on_servers", *others, **two_databases(database_server))


def test_the_outbox_on_mariadb(mariadb: MySql) -> None:
    module = "tests.shop.checks.outbox_on_servers"
    checks = (f"{module}.OnAServer.{name}" for name in LOCK_TESTS)
    run_checks(*checks, f"{module}.TwoDatabases", **two_databases(mariadb))


@pytest.mark.soak
def test_many_transactions_on_postgresql(postgres: Postgres) -> None:
    run_checks(GENERATED, EXAMPLES, SHOP_SEEDS="1500", **two_databases(postgres))


@pytest.mark.soak
def test_many_transactions_on_mysql(mysql: MySql) -> None:
    run_checks(GENERATED, SHOP_SEEDS="1500", **two_databases(mysql))


@pytest.mark.soak
def test_many_transactions_on_sqlite() -> None:
    run_checks(GENERATED, SHOP_SEEDS="1500")
