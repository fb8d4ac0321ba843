"""The tasks on the manual's pages on retries, keys, schedules and flows behave as those pages say."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import App, IdempotencyConflict, RaftschedError, SignalConflict
from raftsched.testing import LocalCluster
from tests.unit.pages import ROOT, code_blocks


def names_of(page: str, cluster: LocalCluster) -> dict[str, Any]:
    """Runs the page's examples as the module `shop`, and gives the cluster their worker."""
    names: dict[str, Any] = {"__name__": "shop", "app": App()}
    for block in code_blocks(ROOT / "docs" / page, "python"):
        exec(block, names)
    cluster.add_worker(names["app"])
    return names


def test_a_policy_keeps_the_default_unless_it_names_attempts(cluster: LocalCluster) -> None:
    names = names_of("retries.md", cluster)
    sent = [names["charge"].send(1), names["deliver"].send("url"), names["ping"].send("host")]
    policies = [cluster.client.get(one.job_id).retry for one in sent]
    assert [(one.max_attempts, one.initial_backoff.total_seconds()) for one in policies] == [(10, 2), (20, 2), (5, 1)]


def test_a_request_id_outlasts_its_job_and_a_job_key_runs_the_last_arguments(
    cluster: LocalCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    names = names_of("keys.md", cluster)
    assert [ran.handler for ran in cluster.advance(60)] == ["shop.ship", "shop.refresh"]
    assert capsys.readouterr().out == "refreshing post 7 at revision 2\n"
    repeated = names["ship"].using(request_id="ship-4711")
    assert repeated.send(4711).state() == "SUCCEEDED"
    with pytest.raises(IdempotencyConflict):
        repeated.send(4712)


def test_all_jobs_of_a_concurrency_key_run(cluster: LocalCluster) -> None:
    names = names_of("keys.md", cluster)
    sent = [names["withdraw"].send(7, 100), names["withdraw"].send(7, 200), names["locate"].send("Berlin")]
    cluster.run_until_idle()
    assert [cluster.client.get(one.job_id).concurrency_key for one in sent] == ["account-7", "account-7", "geocoder"]
    assert {one.state() for one in sent} == {"SUCCEEDED"}


def test_an_outage_skips_ticks_unless_the_task_asks_for_all(cluster: LocalCluster) -> None:
    names_of("schedules.md", cluster)
    cluster.jump(timedelta(hours=3, minutes=1))
    handlers = sorted(ran.handler for ran in cluster.advance(60))
    assert handlers == [*["shop.bill_the_hour"] * 3, "shop.clean_up", "shop.fetch_prices"]
    assert cluster.client.get("shop.clean_up").cron == "0 2 * * *"


def test_a_flow_is_signalled_by_its_name(cluster: LocalCluster) -> None:
    checkout = names_of("flows.md", cluster)["checkout"]
    sent = checkout.using(job_name="order-7").send(7)
    with pytest.raises(RaftschedError, match="order-7"):
        checkout.using(job_name="order-7").send(7)
    checkout.signal("order-7", "paid", {"method": "card"})
    with pytest.raises(SignalConflict):
        checkout.signal("order-7", "paid", {"method": "cash"})
    cluster.run_until_idle()
    assert sent.result() == "invoice-7 was paid by card"
