"""Whatever order callers, workers and background loops send commands in, nothing is lost and indexes stay correct."""

from hypothesis import settings

from tests.soak import examples
from tests.unit.state.support.any_order import AnyOrder

AnyOrder.TestCase.settings = settings(max_examples=examples(10), stateful_step_count=40, deadline=None)
test_any_order_of_commands = AnyOrder.TestCase
