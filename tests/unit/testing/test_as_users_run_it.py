"""The fixture, the manual's examples and Django's TestCase, each in a separate project and process."""

import re
import shutil
import sys
from pathlib import Path

import pytest

from tests.released.releases import ROOT, output_of

EXAMPLE = re.compile(r"```\w+\n(# ([\w.]+)\n.*?)```", re.DOTALL)

UNUSED = """
import sys

def test_nothing_is_loaded(request):
    assert request.config.pluginmanager.has_plugin("raftsched")
    loaded = {name for name in sys.modules if name.startswith(("raftsched.", "grpc"))}
    assert loaded == {"raftsched.pytest_plugin"}

    import raftsched.common.version
    assert type(raftsched.common.version.__loader__).__name__ == "SourceFileLoader"
"""

DJANGO = """
import unittest

import django
from django.conf import settings

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "TEST": {"NAME": "test-db"}}},
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
)
django.setup()

from django.contrib.auth.models import Group
from django.test import TestCase
from django.test.runner import DiscoverRunner

from raftsched import Worker
from raftsched.testing import LocalCluster

app = Worker()

@app.task
def count() -> int:
    return Group.objects.count()

@app.task
async def acount() -> int:
    return await Group.objects.acount()

class Uncommitted(TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(app))
        Group.objects.create(name="staff")

    def test_blocking(self):
        count.send()
        print(self.cluster.run_one().json())

    async def test_asynchronous(self):
        await count.asend()
        await acount.asend()
        print(*(ran.json() for ran in await self.cluster.arun_until_idle()))

raise SystemExit(DiscoverRunner(verbosity=0).run_tests(["__main__"]))
"""


def run_pytest(directory: Path) -> str:
    others = [f"-pno:{name}" for name in ("schemathesis", "anyio", "hypothesispytest", "asyncio")]
    return output_of(sys.executable, "-m", "pytest", "-q", "-Werror", "--strict-markers", *others, cwd=directory)


@pytest.mark.suite("long")
def test_the_examples_of_the_manual_pass(tmp_path: Path) -> None:
    page = "".join((ROOT / "docs" / name).read_text() for name in ("testing-applications.md", "test-kit.md"))
    examples = EXAMPLE.findall(page)
    assert 2 * len(examples) == page.count("```")
    for source, name in examples:
        (tmp_path / name).write_text(source)
    assert f"{page.count('def test_')} passed" in run_pytest(tmp_path)


@pytest.mark.suite("long")
def test_the_tests_of_the_order_example_pass(tmp_path: Path) -> None:
    project = shutil.copytree(ROOT / "examples" / "orders", tmp_path / "orders")
    assert re.search(r"^\d\d passed in", run_pytest(project), re.MULTILINE)


@pytest.mark.suite("long")
def test_the_plugin_loads_nothing_until_its_fixture_is_used(tmp_path: Path) -> None:
    (tmp_path / "test_unused.py").write_text(UNUSED)
    assert "1 passed" in run_pytest(tmp_path)


@pytest.mark.suite("long")
def test_handlers_see_the_open_transaction_of_djangos_test_case(tmp_path: Path) -> None:
    assert output_of(sys.executable, "-c", DJANGO, cwd=tmp_path).split()[-3:] == ["1", "1", "1"]
