"""An application written against release 0.1.0: `python -m tests.released.caller NAME ADDRESS...`.

The program calls the cluster until SIGTERM and prints the key of each job that must run. Any failed call ends it.
"""

import itertools
import signal
import sys
import threading
from datetime import UTC, datetime, timedelta

from raftsched.client import JobSpec, Node, RetryPolicy, SyncClient

PAUSE_S = 0.2
FAR = datetime(2099, 1, 1, tzinfo=UTC)
SOON_AGAIN = RetryPolicy(initial_backoff=timedelta(milliseconds=200))


def order(key: str, failures: int = 0) -> dict[str, object]:
    """Returns a payload for the handler in tests/cluster/handlers.py."""
    return {"key": key, "sleep_ms": 0, "failures": failures}


def call_everything(client: SyncClient, key: str) -> None:
    now = datetime.now(UTC)
    client.create("record", run_at=now, payload=order(f"{key} retried", failures=1), retry=SOON_AGAIN)
    first = Node("first", JobSpec("record", run_at=now, payload=order(f"{key} first")))
    second = Node("second", JobSpec("record", payload=order(f"{key} second")), depends_on=["first"])
    client.create_workflow([first, second])
    print(*(f"job: {key} {part}" for part in ("retried", "first", "second")), sep="\n", flush=True)
    # The client picks nodes round-robin, so each repeat goes to another node.
    (job_id,) = {client.create("never", run_at=FAR, labels={"key": "x"}, request_id=key).id for _ in range(2)}
    for _ in range(2):
        client.pause(job_id, "a note", request_id=key)
    assert client.get(job_id, linearizable=True).state == "PAUSED"
    client.cancel(job_id)
    assert client.status().nodes


def main(name: str, *addresses: str) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    with SyncClient(addresses) as client:
        # These requests are repeated through the whole upgrade.
        specs = [JobSpec("never", cron="0 3 * * *", start=FAR, labels={"b": "1", "a": name}) for _ in range(3)]
        job_ids = list(client.create_many(specs, request_id=name))
        for number in itertools.count():
            assert list(client.create_many(specs, request_id=name)) == job_ids
            client.pause(job_ids[0], "permanent", request_id=name)
            assert [job.id for job in client.list(labels={"a": name}, page_size=1)] == job_ids
            call_everything(client, f"{name} {number}")
            if stop.wait(PAUSE_S):
                return


if __name__ == "__main__":
    main(*sys.argv[1:])
