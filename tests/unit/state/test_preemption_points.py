"""A command that works on many jobs offers to be preempted in proportion, and its readers see none of it meanwhile."""

from tests.unit.state.support.machines import Node, create_command


def test_a_batch_with_labels_can_be_preempted_while_the_machine_shows_the_previous_entry(node: Node) -> None:
    machine, create, seen = node.machine, create_command(200), []
    for job in create.jobs:
        job.labels["team"] = "billing"
    before = machine.applied_index, machine.digest, machine.now_ms
    machine.set_preemption(lambda: seen.append((machine.applied_index, machine.digest, machine.now_ms)))
    node.now_ms += 1
    node.do(create)
    assert seen.count(before) > len(create.jobs)
    assert set(seen) <= {before, (machine.applied_index, machine.digest, machine.now_ms)}
