"""Applies every kind of command in any order, to jobs with every policy. This extends test_any_order.py.

The model is small: which jobs must still exist, each recurring job's ticks, and the accepted successes. The invariants
are in `Node.check` and in support/any_command.py.
"""

from hypothesis import settings

from tests.soak import examples
from tests.unit.state.support.any_command import AnyCommand

AnyCommand.TestCase.settings = settings(max_examples=examples(8), stateful_step_count=50, deadline=None)
test_any_command_in_any_order = AnyCommand.TestCase
