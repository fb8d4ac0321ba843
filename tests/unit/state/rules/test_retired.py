from raftsched.internal.v1 import command_pb2
from raftsched.state.rules.replacement import retired
from raftsched.store import keys
from raftsched.store.jobs.retirement_flags import REPLACED
from tests.unit.state.support.machines import Node


def test_no_link_is_written_to_a_deleted_successor(node: Node) -> None:
    node.create(4, names="abcd")
    for job, successor in ((1, 2), (2, 4), (3, 4)):
        retired.set_flag(node.machine._context, keys.pack_id(job), REPLACED, keys.pack_id(successor))
    node.batch(*[command_pb2.DeleteJob(job=job) for job in (4, 3, 2, 1)])
    assert node.table("extras") == []
