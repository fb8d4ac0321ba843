"""An admin who creates and revokes tokens, and switches the access mode."""

import random
from collections.abc import Sequence

from google.protobuf.message import Message

from raftsched.v1 import access_pb2
from tests.sim.world.calls import CallResult
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation


class AccessAdmin:
    """Acts while `is_open` is true. Raises Violation if a revoked token reappears."""

    def __init__(self, nodes: Sequence[SimNode], timeline: Timeline, rng: random.Random) -> None:
        self.is_open = True
        self._nodes = nodes
        self._timeline = timeline
        self._rng = rng
        self._asked = 0
        # The index of each confirmed revocation, by the token's name. No name is used twice.
        self._revoked: dict[str, int] = {}

    def start(self) -> None:
        self._timeline.after(self._rng.randint(SECOND_US, 6 * SECOND_US), self._act)

    def _act(self) -> None:
        self.start()
        node = self._rng.choice(self._nodes)
        if not self.is_open or not node.is_responsive or node.was_corrupted:
            return
        machine = node.live.engine.machine
        names = sorted(name for name in machine.access.by_name if name.startswith("token-"))
        if back := [name for name in names if name in self._revoked and self._revoked[name] <= machine.applied_index]:
            raise Violation(f"node {node.number} knows the revoked tokens {back}")
        if names and self._rng.random() < 0.4:
            self._call(node, "RevokeGrant", access_pb2.RevokeGrantRequest(name=self._rng.choice(names)))
        elif self._rng.random() < 0.3:
            mode = self._rng.choice(access_pb2.AccessMode.values()[1:])
            self._call(node, "SetAccessMode", access_pb2.SetAccessModeRequest(mode=mode))
        else:
            self._asked += 1
            grant = access_pb2.Grant(name=f"token-{self._asked}", role=access_pb2.ROLE_ADMIN)
            request = access_pb2.CreateGrantRequest(grant=grant, token_sha256=self._rng.randbytes(32).hex())
            self._call(node, "CreateGrant", request)

    def _call(self, node: SimNode, method: str, request: Message) -> None:
        def on_response(result: CallResult) -> None:
            self._timeline.note(method, node.number, result.error and result.error.reason)
            if method == "RevokeGrant" and result.response is not None:
                self._revoked[request.name] = result.response.index

        request.request_id = str(self._timeline.now_us)
        node.serve(method, request, self._timeline.now_s + 3, on_response)
