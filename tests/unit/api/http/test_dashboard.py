"""The node serves the dashboard's files, and no others."""

import re

import pytest

from raftsched.api.http.dashboard import DIRECTORY, join_modules
from tests.unit.api.http.support import Http


async def test_the_page_loads_every_file_and_has_a_strict_policy(http: Http) -> None:
    page = await http.send("GET /")
    policy = page.headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert not re.search(r"unsafe|\*", policy)
    names = re.findall(r'"(dashboard/[^"]+)"', page.body.decode())
    served = b"".join([(await http.send(f"GET /{name}")).body for name in names])
    missing = [path.name for path in DIRECTORY.rglob("*.*") if path.read_bytes().splitlines()[0] not in served]
    assert missing == ["index.html"]


@pytest.mark.parametrize(
    "line",
    ["export let count = 0;", "export default 1;", 'import { a as b } from "./b.js";', 'import { a } from "./a.js";'],
)
def test_a_module_that_joining_would_change_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match=r"a\.js"):
        join_modules({"a.js": line, "b.js": "export const a = 1;"})


async def test_a_browser_keeps_a_file_until_it_changes(http: Http) -> None:
    known = {"If-None-Match": (await http.send("GET /dashboard/main.js")).headers["ETag"]}
    assert (await http.send("GET /dashboard/main.js", **known)).status == 304
    assert (await http.send("GET /dashboard/lib/dom.js", **known)).status == 200


@pytest.mark.parametrize("name", ["missing.js", "lib", "index.html", "..%2F__init__.py"])
async def test_other_files_are_not_found(http: Http, name: str) -> None:
    assert (await http.send(f"GET /dashboard/{name}")).status == 404
