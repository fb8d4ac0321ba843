"""A simulated admin who restricts running workers to one namespace, by an access token or by their own setting."""

import random
from collections.abc import Sequence
from functools import partial

from raftsched.model import grants
from raftsched.v1 import access_pb2
from tests.sim.actors.create_requests import SHOP
from tests.sim.actors.service_worker import ServiceWorker
from tests.sim.actors.worker import SimWorker
from tests.sim.world.calls import CallResult
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline

_ASK_AGAIN_US = 2 * SECOND_US
# A grant waits a while for this many ready executions, so that lanes are split while they have some.
_BACKLOG = 3


class NamespaceAdmin:
    """Grants the tokens, so that every namespace keeps a worker with all handlers.

    A token has the form WORKER@NAMESPACE, and also serves as the worker's name. A worker that names its namespace
    instead has a name of the same form.
    """

    def __init__(
        self,
        nodes: Sequence[SimNode],
        timeline: Timeline,
        rng: random.Random,
        keeps_sessions: bool,
        names_namespaces: bool,
    ) -> None:
        self._keeps_sessions = keeps_sessions
        self._nodes = nodes
        self._timeline = timeline
        self._rng = rng
        self._names_namespaces = names_namespaces

    def start(self, workers: Sequence[SimWorker], within_s: float) -> None:
        """Schedules the grants, which needs two workers.

        The first worker stays unrestricted in half of the seeds, and whenever workers have different handlers.
        """
        binds_all = not isinstance(workers[0], ServiceWorker) and self._rng.random() < 0.5
        for at, worker in enumerate(workers):
            if at or binds_all:
                token = f"w{worker.number}@{SHOP if at % 2 else 'default'}"
                at_us = self._rng.randint(0, int(within_s * SECOND_US))
                self._timeline.after(at_us, partial(self._await_backlog, worker, token, 2 * at_us))

    def _await_backlog(self, worker: SimWorker, token: str, until_us: int) -> None:
        if self._timeline.now_us >= until_us or any(
            node.is_up and node.live.machine.queues.total_ready >= _BACKLOG for node in self._nodes
        ):
            self._ask(worker, token)
        else:
            self._timeline.after(SECOND_US // 5, partial(self._await_backlog, worker, token, until_us))

    def _ask(self, worker: SimWorker, token: str) -> None:
        """Requests the grant until it is confirmed, which needs a leader."""
        if worker.token:
            return
        if self._names_namespaces:
            self._timeline.note("names a namespace", worker.number, token)
            worker.namespace = token.partition("@")[2]
            self._apply(worker)
            return
        self._timeline.after(_ASK_AGAIN_US, partial(self._ask, worker, token))
        if (node := self._rng.choice(self._nodes)).is_responsive:
            name, _, namespace = token.partition("@")
            grant = access_pb2.Grant(name=name, role=access_pb2.ROLE_WORKER, namespace=namespace)
            hashed = grants.token_hash(token).hex()
            request = access_pb2.CreateGrantRequest(grant=grant, token_sha256=hashed, request_id=name)
            node.serve("CreateGrant", request, node.loop.time() + 3, partial(self._hand_over, worker, token))

    def _hand_over(self, worker: SimWorker, token: str, result: CallResult) -> None:
        if result.response is None or worker.token:
            return
        self._timeline.note("gets a token", worker.number, token)
        worker.token = token
        self._apply(worker)

    def _apply(self, worker: SimWorker) -> None:
        if self._keeps_sessions:
            worker.reconnect()
        elif worker.is_up:
            worker.crash()
            worker.start()
