"""A machine's CPU: applying a command takes simulated time, so a node that gets too many commands falls behind."""

from tests.sim.world.clocks import SimClock

# The cost of any command, however small, and of each execution that it writes.
COMMAND_US = 1_000
EXECUTION_US = 10


class Cpu:
    """Adds up the cost of a node's commands. `slowdown` multiplies all costs."""

    def __init__(self, clock: SimClock, slowdown: int) -> None:
        self._clock = clock
        self.slowdown = slowdown
        self.spent_us = 0

    def charge(self, *, commands: int = 0, executions: int = 0) -> None:
        cost_us = (commands * COMMAND_US + executions * EXECUTION_US) * self.slowdown
        self.spent_us += cost_us
        self._clock.run_ahead(cost_us)
