from raftsched.internal.v1 import command_pb2
from tests.unit.state.support.machines import Node, create_command, wrapped


def traced(node: Node, operation: object, trace: str) -> None:
    command = wrapped(operation)
    command.trace = trace
    node.apply(command_pb2.Entry(now_ms=node.now_ms, commands=[command.SerializeToString()]).SerializeToString())


def test_a_block_names_each_trace_once_and_a_deleted_job_leaves_none(node: Node) -> None:
    traced(node, create_command(2), "batch a=b")
    node.create()
    node.fire()
    traced(node, command_pb2.TriggerJob(job=1, ignore_overlap=True), "trigger")
    leased = node.lease(node.open_session())
    job_of = dict(zip(leased.executions, leased.jobs, strict=True))
    contexts = [(one.traceparent, one.tracestate, sorted(map(job_of.get, one.execution_ids))) for one in leased.traces]
    assert contexts == [("batch", "a=b", [1, 2]), ("trigger", "", [1])]
    node.ack(leased.token, leased.executions)
    node.batch(command_pb2.DeleteJob(job=1), command_pb2.DeleteJob(job=2))
    node.tick()
    assert not node.table("traces")


def test_a_traced_create_stores_one_row(node: Node) -> None:
    traced(node, create_command(1), "call")
    assert len(node.table("traces")) == 1
