"""What all loads need from the state machine: its parts, and the check that its executions have succeeded."""

from unittest.mock import patch

import numpy as np

from bench.instructions.parts import Parts
from raftsched.common import system
from raftsched.model.transitions import ExecutionState
from raftsched.state import merging
from raftsched.state.commands.table import APPLY
from raftsched.state.machine import Machine
from raftsched.store.executions.table import ExecutionReader

# Valgrind cannot map the address space that a store reserves by default.
MAP_BYTES = 1 << 33
_PART_OF_COMMAND = {"create_jobs": "create", "create_many": "create", "lease_many": "lease", "ack": "acknowledge"}


class WorkNotDone(Exception):
    """A load has not done its work, so its count would mean nothing."""


def add_machine_parts(parts: Parts) -> None:
    """Adds parts for each command, for the rest of an entry, and for commits. Call it before a machine opens."""
    commands = {name: parts.wrap(_PART_OF_COMMAND.get(name, name), apply) for name, apply in APPLY.items()}
    parts.enter_context(patch.dict(APPLY, commands))
    # The leases of one entry are applied together, by a function that is not in the table.
    parts.add("lease", merging, "apply_joined")
    # After any read from the disk, even of a library, the store prefetches. A count must not depend on the page cache.
    parts.enter_context(patch.object(system, "disk_read_bytes", lambda: 0))
    parts.add("entry", Machine, "apply_entry")
    parts.add("commit", Machine, "commit")


def check_succeeded(machine: Machine, expected: int) -> None:
    """Raises WorkNotDone unless the store has exactly this many executions, and all have succeeded."""
    statuses = ExecutionReader(machine.view()).statuses(np.arange(1, machine.counters.executions + 1))
    succeeded = np.count_nonzero(statuses == ExecutionState.SUCCEEDED)
    if not succeeded == machine.counters.executions == expected:
        raise WorkNotDone(f"{succeeded} of {machine.counters.executions} executions succeeded, instead of {expected}")
