"""Answers the heartbeats of a standby stream, which renews a worker's session while its event loop is blocked.

Leases may wait unread in the worker's other streams, so it can neither list nor release them. The node therefore names
them instead of revoking them. Only the worker knows whether it is still blocked, so the release is left to it.
"""

from raftsched.model.limits import DAY_MS
from raftsched.state.queries.executions import leases_except
from raftsched.store.environment import View
from raftsched.v1 import worker_pb2

# No unlisted lease is this old, so none is revoked.
STANDBY_GRANT_TIMEOUT_MS = DAY_MS
# The unlisted executions of one response fit into one Release. The next response names further ones.
_MAX_UNLISTED = 5_000


def renewed_with_unlisted(view: View, session: int, heartbeat: worker_pb2.Heartbeat) -> worker_pb2.ServerMessage:
    message = worker_pb2.ServerMessage(renewed=worker_pb2.Renewed(sequence=heartbeat.sequence))
    for token, executions in leases_except(view, session, set(heartbeat.held_tokens), _MAX_UNLISTED).items():
        message.renewed.unlisted.add(token=token, execution_ids=executions)
    return message
