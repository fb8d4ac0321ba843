"""The etags of a command that changes a limit hold only from their level on, as on the previous release's nodes."""

from contextlib import closing
from pathlib import Path

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import EtagMismatch
from raftsched.state.results import LimitStored
from raftsched.store.queues.limit_rows import etag_of
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_TENANT as OF_TENANT
from tests.unit.state.support.limits import put
from tests.unit.state.support.machines import Node


def put_if(etag: str, concurrency: int) -> command_pb2.Command:
    limit = command_pb2.PutLimit(scope=OF_TENANT, name="acme", concurrency=concurrency)
    return command_pb2.Command(put_limit=limit, etags=[etag])


def test_a_limits_etag_is_checked_once_the_level_has_risen(tmp_path: Path) -> None:
    node = Node(tmp_path, level=levels.CONDITIONAL_LIMITS - 1)
    with closing(node.machine):
        stored = node.want(LimitStored, put_if("stale", 1))
        node.do(command_pb2.SetLevel(level=levels.CONDITIONAL_LIMITS, release="3.0.0"))
        node.refused(EtagMismatch, put_if("stale", 2))
        node.want(LimitStored, put_if(etag_of(stored.row), 2))


def test_a_tenants_etag_ignores_what_it_inherits(node: Node) -> None:
    stored = put(node, OF_TENANT, "acme", concurrency=1)
    put(node, OF_TENANT, "*", rate_per_s=5)
    node.want(LimitStored, put_if(etag_of(stored.row), 2))
