"""Counts the flows that are suspended in a wait for a signal, a sleep, children or a step's next try.

The count starts from the stored waits, so executions that only snooze cost nothing. A wait's row can outlast the
suspension, until the flow waits again or ends, so each execution is checked with the matcher of the list of
waiting flows.
"""

from itertools import islice
from typing import NamedTuple

from raftsched.state.queries.search.matchers import ExecutionMatcher
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.executions import families
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.execution_pb2 import ExecutionFilter

MOST_WAITS = 1_000
# The cost of checking one wait, in roughly microseconds.
_WAIT_COST = 30


class WaitingFlows(NamedTuple):
    flows: int
    # Some waits were not examined, so `flows` is a lower bound.
    has_more: bool
    # The cost of the count, in roughly microseconds.
    work: int


def count_waiting_flows(view: View) -> WaitingFlows:
    waits, reader = families.scan_keys(view, families.WAIT), ExecutionReader(view)
    examined = list(islice(waits, MOST_WAITS))
    flows, matcher = 0, ExecutionMatcher(view, ExecutionFilter(), only_waiting=True)
    for key in examined:
        execution = families.get(view, keys.unpack_id(key[-keys.ID_BYTES :])).execution
        execution_row = reader.get(keys.pack_id(execution))
        flows += execution_row is not None and matcher.matches(execution, execution_row)
    return WaitingFlows(flows, next(waits, None) is not None, _WAIT_COST * len(examined))
