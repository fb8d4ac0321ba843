"""The load of the rotation test: an application that creates jobs without pause, through one long-lived client."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from raftsched.client import SyncClient
from raftsched.v1 import job_pb2
from tests.cluster.harness import Cluster
from tests.cluster.ledger import HANDLER
from tests.waiting import until

_INTERVAL_S = 0.4
# Jobs take longer than the interval, so that every change of credentials meets running jobs.
_JOB_MS = 500


class Load:
    """Creates jobs on a thread until `close`. Any call that fails despite the SDK's retries fails the test."""

    def __init__(self, cluster: Cluster, client: SyncClient) -> None:
        self._cluster = cluster
        self._client = client
        # The ids of the confirmed jobs. A job's key in the workers' logs is its position.
        self._ids: list[int] = []
        # Held during each call. The test holds it while the application has no valid token.
        self.calling = threading.Lock()
        self._is_closed = threading.Event()
        self._pool = ThreadPoolExecutor(1)
        self._creating = self._pool.submit(self._create)

    def _create(self) -> None:
        while not self._is_closed.wait(_INTERVAL_S):
            payload = {"key": str(len(self._ids)), "sleep_ms": _JOB_MS, "failures": 0}
            with self.calling:
                self._ids.append(self._client.create(HANDLER, payload=payload).id)

    def close(self) -> None:
        self._is_closed.set()
        self._pool.shutdown()
        self._client.close()

    @contextmanager
    def running_a_new_job(self) -> Iterator[None]:
        """Waits after the block until a job has run that was created since the block began."""
        key = str(len(self._ids) + 1)
        yield

        def has_run() -> bool:
            if self._creating.done():
                self._creating.result()
            for process in self._cluster.processes:
                process.require_alive()
            return key in self._completed_keys()

        until(has_run, "a new job has run")

    def finish(self) -> None:
        """Stops, and asserts that the cluster has exactly the confirmed jobs, and that each has run and succeeded."""
        self.close()
        self._creating.result()

        def jobs() -> dict[int, int]:
            return {job.id: job.state for job in self._cluster.api.list_jobs()}

        until(lambda: set(jobs().values()) == {job_pb2.JOB_STATE_SUCCEEDED}, "every job has succeeded", every_s=0.2)
        assert sorted(jobs()) == sorted(self._ids)
        assert self._completed_keys() == {str(position) for position in range(len(self._ids))}

    def _completed_keys(self) -> set[str]:
        return {run.key for run in self._cluster.runs() if run.completed}
