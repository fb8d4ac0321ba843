"""The example programs work: those of the FastAPI and tasks pages, and the ports of other libraries' tutorials."""

import asyncio
import runpy
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import httpx
import pytest

from raftsched.client import AccessMode, SyncClient, Worker
from raftsched.client.worker import default
from tests.shop.roles import ClusterWithRoles, Tokens, enforce_roles
from tests.unit.client.scripted_cluster import serving
from tests.unit.pages import ROOT, code_blocks
from tests.waiting import DEADLINE_S, EXPIRING_S

pytestmark = pytest.mark.cluster

TUTORIALS = ROOT / "examples" / "tutorials"
# The lines of code of the first program in the tutorials of Celery, Dramatiq and Procrastinate.
LINES_THERE = {"arithmetic": 5, "words": 7, "slow_sum": 25}


@pytest.fixture(autouse=True)
def _nodes(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_NODES", address)
    monkeypatch.setattr(default, "app", Worker())


@pytest.fixture
def tokens(address: str) -> Iterator[Tokens]:
    """Enforces roles on the package's cluster for one test."""
    tokens = enforce_roles([address])
    yield tokens
    with SyncClient([address], token=tokens.admin) as admin:
        admin.set_access_mode(AccessMode.OPEN)


def tutorial(name: str) -> dict[str, Any]:
    return runpy.run_path(str(TUTORIALS / f"{name}.py"), run_name=name)


@pytest.mark.parametrize(("name", "most"), LINES_THERE.items())
def test_a_tutorial_is_no_longer_than_the_other_librarys(name: str, most: int) -> None:
    _docstring, *lines = (TUTORIALS / f"{name}.py").read_text().splitlines()
    assert sum(map(bool, lines)) <= most


async def test_numbers_are_added() -> None:
    program = tutorial("arithmetic")
    async with serving(program["app"]):
        assert await program["add"].send(4, 4).aresult(DEADLINE_S) == 8


async def test_words_are_counted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    program, page = tutorial("words"), tmp_path / "page"
    page.write_text("one two\nthree")
    async with serving(program["app"]):
        await program["count"].send(page.as_uri()).aresult(DEADLINE_S)
    assert capsys.readouterr().out == f"{page.as_uri()} has 3 words\n"


@pytest.mark.suite("long")
async def test_a_script_sends_jobs_under_the_name_by_which_its_worker_imports_it() -> None:
    program = tutorial("slow_sum")
    script = await asyncio.create_subprocess_exec(
        sys.executable, TUTORIALS / "slow_sum.py", "2", "3", stdout=asyncio.subprocess.PIPE
    )
    output, _ = await script.communicate()
    async with serving(program["app"]):
        assert await program["add"].sent(int(output.split()[1])).aresult(DEADLINE_S) == 5


@pytest.mark.suite("long")
async def test_the_fastapi_page_serves_exports_through_two_lifespans(tokens: Tokens) -> None:
    routes, _, with_worker = code_blocks(ROOT / "docs" / "fastapi.md", "python")
    shop: dict[str, Any] = {"__name__": "shop"}
    exec(routes, shop)
    transport, jobs = httpx.ASGITransport(shop["api"]), shop["jobs"]
    exec(with_worker, shop)
    jobs.token, jobs.client = tokens.worker, SyncClient(token=tokens.editor)
    for table in ("customers", "orders"):
        async with shop["lifespan"](None), httpx.AsyncClient(transport=transport, base_url="http://shop") as browser:
            post = {"json": {"table": table}, "headers": {"Idempotency-Key": table}}
            first, second = [await browser.post("/exports", **post) for _ in range(2)]
            assert (first.status_code, first.json()) == (202, second.json())
            assert (await browser.get(f"/exports/{first.json()}")).json() == {"url": f"/files/{table}.csv"}
            assert (await browser.get("/exports/987654321")).status_code == 404
            assert (await browser.get("/exports/0")).status_code == 422
            assert (await browser.post("/exports", **post | {"json": {"table": "other"}})).status_code == 422
            for key, status in ((b"", 422), (b"k" * 201, 422), (b"a\tb", 422), (b"\x85", 422), (b"k" * 200, 202)):
                response = await browser.post("/exports", json={"table": "any"}, headers={b"Idempotency-Key": key})
                assert response.status_code == status
    jobs.client.close()


async def test_the_fastapi_page_responds_with_503_while_the_cluster_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.client.calls.waiting.LAST_POLL_S", DEADLINE_S)
    shop: dict[str, Any] = {"__name__": "shop"}
    exec(code_blocks(ROOT / "docs" / "fastapi.md", "python")[0].replace("timeout=20", f"timeout={EXPIRING_S}"), shop)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with SyncClient([f"127.0.0.1:{refusing.getsockname()[1]}"], timeout_s=EXPIRING_S) as shop["jobs"].client:
            async with httpx.AsyncClient(transport=httpx.ASGITransport(shop["api"]), base_url="http://shop") as browser:
                assert (await browser.post("/exports", json={"table": "orders"})).status_code == 503
                assert (await browser.get("/exports/1")).status_code == 503


@pytest.mark.filterwarnings("ignore:Using `httpx` with")
def test_the_fastapi_pages_test_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    routes, test, _ = code_blocks(ROOT / "docs" / "fastapi.md", "python")
    monkeypatch.setitem(sys.modules, "shop", shop := ModuleType("shop"))
    exec(routes, vars(shop))
    exec(test, vars(shop))
    with ClusterWithRoles(shop.jobs) as cluster:
        shop.test_an_export_is_built(cluster)


def test_the_first_program_of_the_page_on_tasks_sends_its_jobs(tmp_path: Path) -> None:
    script = tmp_path / "mail.py"
    script.write_text(code_blocks(ROOT / "docs" / "tasks.md", "python")[0])
    runpy.run_path(str(script), run_name="__main__")
    with SyncClient() as client:
        assert len([*client.list(handler="mail.welcome", linearizable=True)]) == 5
