"""The node serves the dashboard's files, and no others."""

import re

import pytest

from raftsched.api.http.dashboard import FOLDER
from tests.unit.api.http.support import Http


async def test_the_page_names_every_file_and_has_a_strict_policy(http: Http) -> None:
    page = await http.send("GET /")
    policy = page.headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert not re.search(r"unsafe|\*", policy)
    names = set(re.findall(r'"dashboard/([^"]+)"', page.body.decode()))
    assert {FOLDER / name for name in names} == set(FOLDER.rglob("*.*")) - {FOLDER / "index.html"}
    for name in names:
        assert (await http.send(f"GET /dashboard/{name}")).body == (FOLDER / name).read_bytes()


async def test_a_browser_keeps_a_file_until_it_changes(http: Http) -> None:
    known = {"If-None-Match": (await http.send("GET /dashboard/main.js")).headers["ETag"]}
    assert (await http.send("GET /dashboard/main.js", **known)).status == 304
    assert (await http.send("GET /dashboard/lib/dom.js", **known)).status == 200


@pytest.mark.parametrize("name", ["missing.js", "lib", "index.html", "..%2F__init__.py"])
async def test_other_files_are_not_found(http: Http, name: str) -> None:
    assert (await http.send(f"GET /dashboard/{name}")).status == 404
