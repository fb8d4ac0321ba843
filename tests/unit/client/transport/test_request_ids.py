"""The ids that the SDK generates leave the cluster, whichever calls come between them."""

from collections.abc import Callable
from functools import partial

import pytest

from raftsched.client import ExecutionNotFound, JobSpec, Worker
from raftsched.state.rules.requests.generated_ids import GRACE_MS
from raftsched.testing import LocalCluster

app = Worker(["127.0.0.1:1"])


@app.task
def ping() -> None: ...


CALLS: dict[str, Callable[[], object]] = {
    "send": ping.send,
    "send with a key": ping.using(key="k", delay=9_000).send,
    "send_many": lambda: app.send_many([ping.prepare(), ping.prepare()]),
    "create": lambda: app.client.create("ping", delay=9_000),
    "create_many": lambda: app.client.create_many([JobSpec("ping", delay=9_000)] * 2),
    "put_keys": lambda: app.client.put_keys({"k": b"v"}),
}


@pytest.mark.parametrize("name", CALLS)
def test_only_the_last_id_stays(name: str) -> None:
    with LocalCluster(app) as cluster:
        ensure = partial(app.client.ensure_job, JobSpec("ping", name="daily", every=86_400))
        ensure()
        for _ in range(5):
            CALLS[name]()
            ensure()
        cluster.advance(GRACE_MS / 1000 + 60)
        with cluster._node.core.store.read() as view:
            # Tasks have a generator of their own, whose last id stays beside that of the last `ensure`.
            assert view.entries(view.tables.idempotency) // 2 == 1 + name.startswith("send")


def test_a_refused_part_of_a_call_loses_no_release() -> None:
    with LocalCluster(app) as cluster:
        for _ in range(3):
            app.client.create("ping", delay=9_000)
            with pytest.raises(ExecutionNotFound):
                app.client.discard([999])
        cluster.advance(GRACE_MS / 1000 + 60)
        with cluster._node.core.store.read() as view:
            assert view.entries(view.tables.idempotency) // 2 == 1
