"""The dashboard asks for a token, fails over to another node, and stops polling while it is hidden or frozen."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect

from raftsched.v1 import job_pb2
from tests.cluster.harness import Cluster
from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until

pytestmark = pytest.mark.cluster

TOKENS = {role: f"{role}-{'0123456789' * 4}" for role in ("read", "write")}


@pytest.fixture
def secured(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    """An empty cluster that requires tokens. The fixture's parameter is the number of nodes."""
    with closing(Cluster(tmp_path / "cluster", nodes=request.param)) as cluster:
        for role, token in TOKENS.items():
            (tmp_path / role).write_text(token)
            for node in cluster.nodes.values():
                node.command.append(f"--http-{role}-token-file={tmp_path / role}")
        cluster.start()
        until(
            lambda: (seen := cluster.status(1)) and seen.level == seen.highest_level,
            "the cluster is at its highest level",
        )
        until(
            lambda: (seen := cluster.status(1)) and all(node.http_url for node in seen.nodes),
            "all nodes know each other's URLs",
        )
        yield cluster


@pytest.mark.parametrize(("screen", "secured"), [("phone", 1)], indirect=["secured"])
def test_a_read_only_user_signs_in_to_an_empty_cluster(visitor: Visitor, secured: Cluster) -> None:
    visitor.expected_statuses |= {401, 404}
    url = secured.http_url(1)
    visitor.open(url, "limits")
    visitor.sign_in("wrong")
    visitor.sees("The token is unknown")
    visitor.check_accessibility()
    visitor.sign_in(TOKENS["read"])
    visitor.sees("No limits")
    visitor.sees("Read-only", within=visitor.status_line)
    expect(visitor.main.get_by_role("button")).to_have_count(0)
    empty = {"": "No jobs yet", "failures": "Nothing is failing", "workflows": "No workflows", "nowhere": "not found"}
    for view, text in empty.items():
        visitor.open(url, view)
        visitor.sees(text)
    visitor.open(url, "jobs/77")
    visitor.sees("job", within=visitor.main.locator(".notice"))

    visitor.open_menu()
    visitor.page.get_by_label("Theme").select_option("light")
    visitor.page.reload()
    expect(visitor.page.locator("html")).to_have_css("color-scheme", "light")
    visitor.open_menu()
    visitor.press("Sign out", visitor.page.get_by_role("banner"))
    visitor.page.reload()
    visitor.sees("Sign in")


@pytest.mark.parametrize(("screen", "secured"), [("desktop", 3)], indirect=["secured"])
def test_the_page_continues_on_another_node(visitor: Visitor, secured: Cluster) -> None:
    visitor.expected_statuses.add(401)
    secured.api.create(job_pb2.Job(name="leap", handler="idle", interval={"every": {"seconds": 86_400}}))
    url = secured.http_url(1)
    visitor.open(url, "nodes")
    visitor.sign_in(TOKENS["write"])
    visitor.sees("confirmed by 3 of 3 · all digests equal", within=visitor.status_line)
    visitor.navigate("Jobs")
    visitor.sees("Data from node 1 · 3 of 3 nodes connected", within=visitor.status_line)

    secured.nodes[1].kill()
    secured.wait_serving([2, 3])
    visitor.sees("stopped serving", "This page continues with")
    visitor.main.get_by_role("link", name="leap").click()
    visitor.press("Pause")
    visitor.confirm("Pause")
    visitor.sees("Paused", within=visitor.heading)
    visitor.navigate("Nodes")
    visitor.sees("Unreachable", within=visitor.row(secured.addresses[1]))

    secured.nodes[3].kill()
    visitor.sees("Node 2 is not serving: no quorum")
    secured.nodes[2].kill()
    visitor.sees("No node responds", "keeps trying", "Follower")
    visitor.check_accessibility()


@pytest.mark.parametrize("screen", ["desktop"])
@pytest.mark.parametrize("rest", ["hidden", "frozen"])
def test_a_hidden_or_frozen_page_sends_no_requests(visitor: Visitor, shop: Shop, name: str, rest: str) -> None:
    page = visitor.page

    def toggle() -> None:
        if rest == "frozen":
            visitor.status_line.get_by_role("button").click()
        else:
            # A headless browser has no tabs to switch between.
            page.evaluate("""() => {
                Object.defineProperty(document, "hidden", {value: !document.hidden, configurable: true});
                document.dispatchEvent(new Event("visibilitychange"));
            }""")

    page.clock.install()
    visitor.open(shop.url, f"workflows?q={name}-{rest}")
    visitor.sees("No workflows found")
    visitor.sees("1 of 1 node connected", within=visitor.status_line)
    toggle()
    page.evaluate("() => { const real = fetch; window.calls = 0; window.fetch = (...all) => (calls++, real(...all)) }")
    shop.workflow(f"{name}-{rest}", {"only": []})
    page.clock.run_for(600_000)
    assert page.evaluate("calls") == 0
    toggle()
    visitor.sees(f"{name}-{rest}")
