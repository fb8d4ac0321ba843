"""Every kind of command in any order, on jobs with every policy: test_any_order.py with all there is.

The model is small: which jobs must still be there, how each recurring job ticks, what was confirmed. What must hold
after each command is in support.Node.check and below.
"""

from hypothesis import settings

from tests.unit.state.support.any_command import AnyCommand

AnyCommand.TestCase.settings = settings(max_examples=15, stateful_step_count=50, deadline=None)
test_any_command_in_any_order = AnyCommand.TestCase
