"""The dashboard shows who is signed in, and offers only the pages and actions that the user's role allows.
A test fails if the API rejects a request unexpectedly.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

import pytest
from playwright.sync_api import expect

from tests.cluster.harness import Cluster
from tests.dashboard.shop import Shop, quiet_hour
from tests.dashboard.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("screen", ["desktop"])]

HEADER = "X-Forwarded-Email"
SHARED_PAGES = ["Queues", "Workers", "Limits"]
OWN_PAGES = [
    "Overview",
    "Failures",
    "Tasks",
    "Alerts",
    "Jobs",
    "Hosts",
    "Executions",
    "Workflows",
    "Calendars",
    "Nodes",
    "Audit",
]


@dataclass(frozen=True)
class Teams:
    url: str
    tokens: dict[str, str]
    job: str
    dead_letter: str


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    """A node that enforces roles, with jobs in the namespaces sales and default."""
    directory = tmp_path_factory.mktemp("teams") / "cluster"
    with closing(Cluster(directory, nodes=1, worker_app="tests.dashboard.handlers:app")) as cluster:
        cluster.nodes[1].command += [f"--auth-user-header={HEADER}", "--auth-trusted-proxy=127.0.0.1"]
        shop = Shop(cluster.start())
        shop.wait_for_highest_level()
        shop.start_worker("worker-1")
        shop.job("payroll", cron_expr=f"0 {quiet_hour()} * * *")
        job = shop.job("forecast", namespace="sales", cron_expr=f"0 {quiet_hour()} * * *")
        failing = shop.job("offer", "mail.send", namespace="sales", payload={"bounce": "no such box"}, max_attempts=1)
        dead_letter = shop.run_of(failing, "DEAD_LETTER")
        shop.job("newsletter", queue="mail", cron_expr=f"0 {quiet_hour()} * * *")
        shop.dead_letter("reminder", "mailbox is full")
        shop.call("POST", f"jobs/{shop.job('archive', cron_expr=f'0 {quiet_hour()} * * *')}:pause")
        cluster.workers["worker-1"].kill()
        grants = {
            "root": {"role": "ADMIN"},
            "robot": {"role": "WORKER"},
            "mailer": {"role": "OPERATOR", "queues": ["mail"]},
            "wallboard": {"role": "VIEWER", "namespace": "sales"},
            "ann@example.com": {"role": "OPERATOR", "namespace": "sales", "kind": "PERSON"},
            "bob@example.com": {"role": "EDITOR", "kind": "PERSON"},
        }
        made = {
            name: shop.call("POST", "grants", name=name, **{"kind": "TOKEN"} | grant) for name, grant in grants.items()
        }
        shop.call("PUT", "access-mode", mode="ENFORCE")
        yield Teams(shop.url, {name: response.get("token") for name, response in made.items()}, job, dead_letter)


def assert_buttons(visitor: Visitor, *actions: str) -> None:
    expect(visitor.heading.get_by_role("button")).to_have_text(list(actions))


def assert_loads_without_errors(visitor: Visitor) -> None:
    expect(visitor.page.locator(".loading")).to_have_count(0)
    expect(visitor.main.get_by_role("button", name="Try again")).to_have_count(0)
    expect(visitor.main).not_to_contain_text("payroll")


def test_an_admin_sees_who_may_call_each_port(visitor: Visitor, teams: Teams) -> None:
    visitor.expected_statuses.add(401)
    visitor.open(teams.url, "nodes")
    visitor.sign_in(teams.tokens["root"])
    visitor.sees("Anyone", "Unencrypted, loopback only", within=visitor.row("Callers with a role"))
    visitor.sees("Unprotected", "raftsched certs secret")
    expect(visitor.main.locator(".notice", has_text="The peer port of node 1 admits anyone")).to_have_count(1)


def test_a_viewer_of_one_namespace_gets_pages_without_errors(visitor: Visitor, teams: Teams) -> None:
    # The page may poll with the worker's token before it knows that token's role.
    visitor.expected_statuses |= {401, 403}
    visitor.open(teams.url)
    visitor.sign_in(teams.tokens["robot"])
    visitor.sees("does not include the dashboard")
    visitor.sign_in(teams.tokens["wallboard"])
    visitor.sees("Signed in as wallboard", "Viewer in sales", within=visitor.page.get_by_role("banner"))
    visitor.expected_statuses.remove(403)
    visitor.sees("Read-only", within=visitor.status_line)
    visitor.sees("no such box", within=visitor.card("Failures by cause"))
    visitor.sees("offer", within=visitor.card("Latest executions"))
    visitor.check_accessibility()
    expect(visitor.page.get_by_role("navigation", name="Main").get_by_role("link")).to_have_text(OWN_PAGES)
    for page in OWN_PAGES:
        visitor.navigate(page)
        assert_loads_without_errors(visitor)
        assert_buttons(visitor)
    for view, text in {f"jobs/{teams.job}": "forecast", f"runs/{teams.dead_letter}": "no such box"}.items():
        visitor.open(teams.url, view)
        visitor.sees(text)
        assert_loads_without_errors(visitor)
        assert_buttons(visitor)
        expect(visitor.main.locator("a[href^='#/queues']")).to_have_count(0)
    for page in SHARED_PAGES:
        visitor.open(teams.url, page.lower())
        visitor.sees(page, "needs a role for all namespaces")


def test_an_operator_of_one_queue_is_offered_no_action_on_the_others(visitor: Visitor, teams: Teams) -> None:
    visitor.expected_statuses.add(401)
    visitor.open(teams.url, "queues")
    visitor.sign_in(teams.tokens["mailer"])
    visitor.sees("default", "mail")
    expect(visitor.main.get_by_role("button", name="Pause")).to_have_accessible_name("Pause mail")
    visitor.open(teams.url, "queues/default")
    visitor.sees("Rates")
    assert_buttons(visitor)
    visitor.open(teams.url, f"runs/{teams.dead_letter}")
    assert_buttons(visitor, "Discard")
    for job, buttons in {
        "payroll": ["Pause", "Cancel"],
        "archive": ["Cancel"],
        "offer?namespace=sales": [],
        "newsletter": ["Run now", "Pause", "Cancel"],
    }.items():
        visitor.open(teams.url, f"jobs/{job}")
        visitor.sees(job.partition("?")[0], within=visitor.heading)
        expect(visitor.page.locator(".loading")).to_have_count(0)
        assert_buttons(visitor, *buttons)
    replay = visitor.main.get_by_role("button", name="Replay")
    visitor.open(teams.url, "failures")
    visitor.sees("no such box", "mailbox is full")
    expect(replay).to_have_count(2)
    for queue, error, replays in (("default", "no such box", 0), ("mail", "mailbox is full", 2)):
        visitor.open(teams.url, f"failures?queue={queue}")
        expect(visitor.main.get_by_role("article")).to_have_text([re.compile(error)])
        expect(replay).to_have_count(replays)


def test_users_behind_a_proxy_get_the_actions_of_their_role(visitor: Visitor, teams: Teams) -> None:
    def arrive(person: str, view: str) -> None:
        visitor.page.goto("about:blank")
        visitor.page.set_extra_http_headers({HEADER: person})
        visitor.open(teams.url, view)

    menu = visitor.page.get_by_role("banner")
    arrive("ann@example.com", f"jobs/{teams.job}")
    visitor.sees("ann@example.com", "Operator in sales", within=menu)
    expect(menu.get_by_role("button", name="Sign out")).to_have_count(0)
    assert_buttons(visitor, "Run now", "Pause", "Cancel")
    visitor.press("Run now")
    visitor.sees("Run forecast now", within=visitor.dialog)
    expect(visitor.dialog.get_by_label("Payload")).to_have_count(0)
    visitor.confirm("Run now")
    visitor.navigate("Audit")
    visitor.sees("ann@example.com")
    visitor.open(teams.url, "jobs?q=forecast")
    assert_buttons(visitor, "Pause", "Resume", "Cancel")
    visitor.open(teams.url, f"runs/{teams.dead_letter}")
    assert_buttons(visitor, "Replay", "Discard")

    arrive("bob@example.com", f"jobs/{teams.job}")
    assert_buttons(visitor, "Run now", "Pause", "Edit", "Cancel", "Delete")
    visitor.navigate("Limits")
    visitor.sees("No limits")
    assert_buttons(visitor)

    visitor.expected_statuses.add(403)
    arrive("eve@example.com", "limits")
    visitor.sees("eve@example.com", within=visitor.main.get_by_role("alert"))
    visitor.sign_in(teams.tokens["root"])
    assert_buttons(visitor, "Set a limit")
