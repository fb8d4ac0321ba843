"""Runs a flow against a service whose calls are timed by the cluster's clock."""

import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from raftsched.client import Context, Execution, RetryPolicy, Worker
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY

DAY = timedelta(days=1)
THRICE = RetryPolicy(max_attempts=3, initial_backoff=60)


class Service:
    """Raises its errors in turn, and then succeeds. `calls_s` has the cluster's time of each call, from the start."""

    def __init__(self, cluster: LocalCluster, *errors: BaseException) -> None:
        self._cluster, self._errors = cluster, list(errors)
        self.calls_s: list[float] = []

    def call(self, retry: str = "ok") -> str:
        self.calls_s.append((self._cluster.now - MONDAY).total_seconds())
        assert sys.exception() is None
        if self._errors:
            raise self._errors.pop(0)
        return retry


def finish(cluster: LocalCluster, handler: Callable[[Context], Any], **job: Any) -> Execution:
    app = Worker()
    app.handler("flow")(handler)
    cluster.raise_errors = False
    cluster.add_worker(app)
    created = cluster.client.create("flow", **job)
    cluster.advance(4 * DAY)
    return cluster.client.get_execution(cluster.client.get(created.id).last_execution_id)
