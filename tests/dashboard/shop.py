"""Sample data for the dashboard's tests: a real cluster with the jobs of a web shop.
Some of the jobs succeed, some fail, some wait and some are skipped.
"""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.cluster.harness import Cluster
from tests.waiting import DEADLINE_S, until

QUEUES = ("default", "billing", "mail", "images", "search")
# The upstreams of each step of the sample workflow.
WAREHOUSE = {
    "export-orders": [],
    "export-customers": [],
    "export-returns": [],
    "clean-orders": ["export-orders"],
    "clean-returns": ["export-returns"],
    "revenue": ["clean-orders", "export-customers"],
    "refund-rate": ["clean-orders", "clean-returns"],
    "forecast": ["revenue"],
    "publish": ["forecast", "refund-rate"],
}


def from_now(**length: float) -> str:
    return (datetime.now(UTC) + timedelta(**length)).isoformat(timespec="seconds")


def quiet_hour() -> int:
    """Returns an hour of the day that is not reached during a test run, in UTC or in a European time zone."""
    return (datetime.now(UTC).hour + 12) % 24


class Shop:
    """Calls the REST API of the cluster's first node."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.url = cluster.http_url(1)

    def call(self, verb: str, path: str, /, **body: Any) -> Any:
        with closing(HTTPConnection(self.url.removeprefix("http://"), timeout=DEADLINE_S)) as connection:
            headers = {"Content-Type": "application/json", "Raftsched-Caller": "deploy"}
            connection.request(verb, f"/api/{path}", json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            document = json.load(response)
        assert response.status < 300, f"{verb} {path}: {document}"
        return document

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def wait_for_highest_level(self) -> None:
        until(lambda: (status := self.get("status"))["level"] == status["highest_level"], "the highest level")

    def job(self, name: str, handler: str = "warehouse.step", **settings: Any) -> str:
        """Registers a job, which runs now unless it has a schedule, and returns its id."""
        now = {} if settings.keys() & {"cron", "cron_expr", "interval", "run_at"} else {"delay": "0s"}
        return self.call("POST", "jobs", name=name, handler=handler, **now, **settings)["job_id"]

    def run_of(self, job: str, status: str) -> str:
        """Waits until an execution of the job has this status, and returns its id."""
        found = until(lambda: self.get(f"jobs/{job}/executions?statuses={status}")["items"], f"{job} is {status}", 60)
        return found[0]["execution_id"]

    def dead_letter(self, name: str, error: str, **payload: Any) -> str:
        retry = {"max_attempts": 2, "initial_backoff": "0.05s"}
        job = self.job(name, "mail.send", queue="mail", payload={"bounce": error, **payload}, retry=retry)
        return self.run_of(job, "DEAD_LETTER")

    def workflow(
        self, name: str, graph: dict[str, list[str]], failing: str = "", handler: str = "warehouse.step"
    ) -> None:
        def job(node: str) -> dict[str, Any]:
            schedule = {} if graph[node] else {"cron_expr": f"15 {quiet_hour()} * * *"}
            payload = {"missing": "return_reason"} if node == failing else None
            return {"handler": handler, "max_attempts": 1, "payload": payload, **schedule}

        nodes = [{"name": node, "depends_on": graph[node], "job": job(node)} for node in graph]
        self.call("POST", "workflows:ensure", name=name, nodes=nodes)

    def start_worker(self, name: str, *options: str, queues: tuple[str, ...] = QUEUES) -> None:
        self.cluster.start_worker(name, "--namespace=*", *options, *(f"--queue={queue}" for queue in queues))


@contextmanager
def empty_shop(directory: Path, nodes: int = 1) -> Iterator[Shop]:
    with closing(
        Cluster(directory, nodes=nodes, session_ttl_ms=60_000, worker_app="tests.dashboard.handlers:app")
    ) as cluster:
        shop = Shop(cluster.start())
        shop.wait_for_highest_level()
        yield shop


def add_sample_jobs(shop: Shop) -> None:
    """Adds recurring jobs with a history, a workflow, and dead letters with three different causes."""
    shop.call("PUT", "calendars/bank-holidays", dates=[from_now(days=days)[:10] for days in (3, 40, 95)])
    invoices = shop.job(
        "nightly-invoices",
        "billing.invoice",
        queue="billing",
        cron={"expression": "30 2 * * *", "time_zone": "Europe/Berlin", "calendars": [{"calendar": "bank-holidays"}]},
        retry={"initial_backoff": "0.05s"},
        overlap="ALLOW",
        payload={"currency": "EUR", "ledgers": ["retail", "wholesale"]},
        labels={"team": "finance"},
    )
    shop.call("POST", "backfills", job_id=invoices, start=from_now(days=-36), end=from_now(hours=-1), interval="0.1s")
    shop.call("PATCH", f"jobs/{invoices}", priority=5)
    shop.job("refresh-prices", cron_expr="*/5 * * * *")
    digest = shop.job("weekly-digest", cron={"expression": "0 9 * * MON", "time_zone": "America/New_York"})
    shop.call("POST", f"jobs/{digest}:pause", note="Waiting for the new template")
    shop.call("PUT", "limits/QUEUE/search", concurrency=1)
    shop.call("PUT", "limits/HANDLER/mail.send", concurrency=20, rate_per_s=50)
    shop.job("search-index", "search.reindex", queue="search", interval={"every": "2s"})
    for order in range(70_412, 70_417):
        shop.dead_letter(f"receipt-{order}", f"the mail relay turned away message {order}")
    shop.workflow("warehouse", WAREHOUSE, failing="clean-returns")
    shop.call("POST", "workflows/warehouse:trigger")


def add_unserved_queue(shop: Shop) -> None:
    """Adds a queue without workers, and a rule that raises an alert about it."""
    shop.call("PUT", "alert-rules/stuck-exports", kind="NEVER_STARTED", queue="exports", threshold="1s")
    shop.job("tax-export", queue="exports")
