"""An admin who creates, replaces and revokes tokens, and switches the access mode."""

import math
import random
from collections.abc import Sequence

from google.protobuf.message import Message

from raftsched.model import grants
from raftsched.v1 import access_pb2
from tests.sim.world.calls import CallResult
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation


class AccessAdmin:
    """Acts while `is_open` is true.

    Raises Violation if a revoked token reappears, or if a change leaves roles enforced without an admin.
    """

    def __init__(self, nodes: Sequence[SimNode], timeline: Timeline, rng: random.Random) -> None:
        self.is_open = True
        self._nodes = nodes
        self._timeline = timeline
        self._rng = rng
        self._asked = 0
        # The index of each confirmed revocation, by the token's name. Only a replacement uses a name again.
        self._revoked: dict[str, int] = {}
        # The names that a replacement was sent for. One that arrives after the revocation creates a new grant.
        self._replaced: set[str] = set()
        # The hash of every token that was sent, in hexadecimal.
        self._hashes: list[str] = []
        # The index of a state that had an admin or did not enforce roles. All later states must be so too.
        self._safe_index = math.inf

    def start(self) -> None:
        self._timeline.after(self._rng.randint(SECOND_US, 6 * SECOND_US), self._act)

    def _act(self) -> None:
        self.start()
        node = self._rng.choice(self._nodes)
        if not self.is_open or not node.is_responsive or node.was_corrupted:
            return
        machine = node.live.engine.machine
        names = sorted(name for name in machine.access.by_name if name.startswith("token-"))
        gone = {name for name, index in self._revoked.items() if index <= machine.applied_index} - self._replaced
        if back := sorted(gone.intersection(names)):
            raise Violation(f"node {node.number} knows the revoked tokens {back}")
        self._check_admin(node)
        if names and self._rng.random() < 0.3:
            self._replace(node, self._rng.choice(names))
        elif names and self._rng.random() < 0.4:
            self._call(node, "RevokeGrant", access_pb2.RevokeGrantRequest(name=self._rng.choice(names)))
        elif self._rng.random() < 0.3:
            mode = self._rng.choice(access_pb2.AccessMode.values()[1:])
            self._call(node, "SetAccessMode", access_pb2.SetAccessModeRequest(mode=mode))
        else:
            self._asked += 1
            grant = access_pb2.Grant(name=f"token-{self._asked}", role=access_pb2.ROLE_ADMIN)
            request = access_pb2.CreateGrantRequest(grant=grant, token_sha256=self._new_hash())
            self._call(node, "CreateGrant", request)

    def _check_admin(self, node: SimNode) -> None:
        machine = node.live.engine.machine
        has_admin = any(grants.is_cluster_admin(one.grant) for one in machine.access.by_name.values())
        if machine.access.mode == access_pb2.ACCESS_MODE_ENFORCE and not has_admin:
            if machine.applied_index > self._safe_index:
                raise Violation(f"node {node.number} enforces roles without an admin")
        else:
            self._safe_index = min(self._safe_index, machine.applied_index)

    def _replace(self, node: SimNode, name: str) -> None:
        """Replaces a grant, sometimes by a lesser one, with an overlap, or with a token that was used before."""
        self._replaced.add(name)
        lesser = access_pb2.ROLE_APPLICATION if len(self._hashes) % 2 else access_pb2.ROLE_VIEWER
        grant = access_pb2.Grant(name=name, role=self._rng.choice([access_pb2.ROLE_ADMIN, lesser]), queues=["*"])
        hashed = self._rng.choice(self._hashes) if self._hashes and self._rng.random() < 0.3 else self._new_hash()
        request = access_pb2.CreateGrantRequest(grant=grant, token_sha256=hashed, replace=True)
        if self._rng.random() < 0.5:
            request.overlap.FromSeconds(self._rng.randint(1, 20))
        self._call(node, "CreateGrant", request)

    def _new_hash(self) -> str:
        self._hashes.append(self._rng.randbytes(32).hex())
        return self._hashes[-1]

    def _call(self, node: SimNode, method: str, request: Message) -> None:
        def on_response(result: CallResult) -> None:
            self._timeline.note(method, node.number, result.error and result.error.reason)
            if method == "RevokeGrant" and result.response is not None:
                self._revoked[request.name] = result.response.index

        request.request_id = str(self._timeline.now_us)
        node.serve(method, request, self._timeline.now_s + 3, on_response)
