"""Makes the ids of a running state machine leap, as a restore does."""

from raftsched.state.machine import Machine
from raftsched.store.meta import id_gaps


def skip_ids(machine: Machine, end: int) -> None:
    machine.commit()
    writer = machine._context.writer
    for row in id_gaps.skip(writer, machine.counters, end):
        writer.put(*row)
    machine.commit()
