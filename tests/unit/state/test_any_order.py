"""Commands in any order: whatever callers, workers and pumps do, nothing is lost and every index stays true."""

from hypothesis import settings

from tests.unit.state.support.any_order import AnyOrder

AnyOrder.TestCase.settings = settings(max_examples=20, stateful_step_count=40, deadline=None)
test_any_order_of_commands = AnyOrder.TestCase
