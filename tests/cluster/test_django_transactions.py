"""The shop's checks of transactions, on PostgreSQL. `tests/unit/django` runs them on SQLite."""

import json
import os
import subprocess

import pytest

from tests.cluster.processes import ROOT
from tests.postgres import USER, Postgres
from tests.shop import MANAGE, SETTINGS

GENERATED = "tests.shop.checks.check_generated_transactions"
EXAMPLES = "tests.shop.checks.check_transactions"


def run_checks(*modules: str, **variables: str) -> None:
    command = [*MANAGE, "test", "--no-input", *modules]
    environment = {**os.environ, **SETTINGS, **variables}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def two_databases(postgres: Postgres) -> dict[str, str]:
    keys = {"HOST": str(postgres.directory), "USER": USER, "NAME": "orders"}
    return {"SHOP_POSTGRES": json.dumps(keys), "SHOP_MORE_DATABASES": json.dumps({"archive": {"NAME": "archive"}})}


def test_generated_transactions_on_postgresql(postgres: Postgres) -> None:
    failed_statement = f"{EXAMPLES}.Commits.test_a_job_follows_the_rows_after_a_failed_statement"
    run_checks(
        GENERATED,
        failed_statement,
        "tests.shop.checks.check_signals",
        "tests.shop.checks.check_cancels",
        **two_databases(postgres),
    )


@pytest.mark.soak
def test_many_transactions_on_postgresql(postgres: Postgres) -> None:
    run_checks(GENERATED, EXAMPLES, SHOP_SEEDS="1500", **two_databases(postgres))


@pytest.mark.soak
def test_many_transactions_on_sqlite() -> None:
    run_checks(GENERATED, SHOP_SEEDS="1500")
