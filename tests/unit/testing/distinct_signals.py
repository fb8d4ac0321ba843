"""Sends signals as an outbox does."""

from typing import Any

from raftsched.client.calls.child_calls import signal_request
from raftsched.client.internal.blocking_rpc import BlockingRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.testing import LocalCluster


def queue(cluster: LocalCluster, job: int, name: str, *values: Any) -> None:
    for value in values:
        request = signal_request(name, value)
        request.id, request.distinct = job, True
        assert BlockingRpc(cluster.client).run(lambda client, request=request: ClientRpc(client).signal(request))
