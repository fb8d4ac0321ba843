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


def test_a_lease_can_be_preempted_at_each_concurrency_key(node: Node) -> None:
    node.batch(*[create_command(concurrency_key=f"k{number}", concurrency_limit=1) for number in range(300)])
    node.fire()
    session, offers = node.open_session(), []
    node.machine.set_preemption(lambda: offers.append(1))
    assert len(node.lease(session).executions) == 300 < len(offers)
