"""The examples in docs/django.md and docs/outbox.md work as printed, in an empty directory."""

import os
import re
import subprocess
import sys
from pathlib import Path

import django
import pytest

from tests.postgres import Postgres
from tests.unit.pages import ROOT, code_blocks
from tests.waiting import DEADLINE_S

DJANGO, OUTBOX = ROOT / "docs" / "django.md", ROOT / "docs" / "outbox.md"
FIRST_LINE = re.compile(r"# ([\w/]+\.py)(, at its end)?\n")
HAS_TASKS = django.VERSION >= (6, 0)

REPORT_TEST = """
from django.test import TransactionTestCase
from accounts.reports import count_users
from raftsched.django import app
from raftsched.testing import LocalCluster

class ReportTest(TransactionTestCase):
    def test_users_are_counted(self):
        with LocalCluster(app) as cluster:
            result = count_users.enqueue("a")
            cluster.run_until_idle()
            result.refresh()
        self.assertEqual(result.return_value, 0)
"""

SHOP_SCRIPT = """
import os, sqlalchemy, shop, web
from fastapi.testclient import TestClient
from raftsched.testing import LocalCluster
from tests.waiting import until

shop.Base.metadata.create_all(shop.engine)
shop.Base.metadata.create_all(sqlalchemy.create_engine(os.environ["DATABASE_URL"]))
with LocalCluster(shop.app) as cluster:
    shop.place_order()
    shop.place_order()
    shop.outbox.relay(shop.engine, shop.app.client).hand_over()
    cluster.run_until_idle()
    with TestClient(web.api) as browser:
        browser.post("/orders").raise_for_status()
        until(lambda: len(cluster.jobs()) == 3)
    cluster.run_until_idle()
"""


def save_blocks(page: Path, directory: Path) -> None:
    """Saves the page's Python blocks below `directory`. The first line of each block names its file."""
    for block in code_blocks(page, "python"):
        name, is_added = FIRST_LINE.match(block).groups()
        (directory / name).parent.mkdir(exist_ok=True)
        with (directory / name).open("a" if is_added else "w") as file:
            file.write(block if HAS_TASKS else block.replace("django.tasks", "django_tasks"))


def python(directory: Path, *arguments: str, **variables: str) -> str:
    environment = {name: text for name, text in os.environ.items() if not name.startswith("PYTEST_")} | variables
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=directory,
        env=environment,
        capture_output=True,
        text=True,
        timeout=2 * DEADLINE_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def project(tmp_path: Path) -> Path:
    start = "from django.core.management import call_command as do; do('startproject', 'mysite', '.')"
    python(tmp_path, "-c", f"{start}; do('startapp', 'accounts')")
    save_blocks(DJANGO, tmp_path)
    if not HAS_TASKS:
        with (tmp_path / "mysite" / "settings.py").open("a") as settings:
            settings.write('INSTALLED_APPS += ["django_tasks"]\n')
    return tmp_path


def test_the_tests_of_the_django_project_pass_with_and_without_an_outbox(project: Path) -> None:
    handlers = "from raftsched.django import app; print(app._handlers.names)"
    assert "accounts.reports.count_users" in python(project, "manage.py", "shell", "--command", handlers)
    (project / "accounts" / "test_reports.py").write_text(REPORT_TEST)
    assert "Ran 2 tests" in python(project, "manage.py", "test")
    assert "2 passed" in python(project, "-m", "pytest", "--ds", "mysite.settings", "-p", "no:schemathesis")
    save_blocks(OUTBOX, project)
    assert "Ran 1 test" in python(project, "manage.py", "test", "accounts.tests")


def test_the_shop_on_sqlalchemy_ships_its_orders(tmp_path: Path, postgres: Postgres, database: str) -> None:
    save_blocks(OUTBOX, tmp_path)
    script = f"import sys; sys.path.append({str(ROOT)!r})\n{SHOP_SCRIPT}"
    printed = python(tmp_path, "-c", script, DATABASE_URL=postgres.url(database))
    assert re.findall(r"shipping order (\d)", printed) == ["1", "2", "1"]
