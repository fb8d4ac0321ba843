"""The leader's background loop for bulk actions: searches for the next items, and proposes a BulkSlice for them.

A bulk action, such as a cancel or a replay, applies to all *items* (jobs or executions) that match a filter. One
BulkSlice is in flight at a time, and a pause follows it, so other commands always get in between two slices. The loop
runs on the core thread.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from raftsched.dispatch.ports import Clock, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.bulk import SLICE_ITEMS
from raftsched.state.machine import Machine
from raftsched.state.queries.bulk_search import find_items
from raftsched.state.queries.jobs import get_profile
from raftsched.state.results import Rejected, Result
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store import rows
from raftsched.v1 import bulk_pb2

# The budget of one slice's search, in units of about a microsecond.
SEARCH_COST = 4_000
# Commands are batched into log entries by their size in *operations*. One item counts as this many.
OPS_PER_ITEM = 20
PAUSE_S = 0.002
FAILED_WAIT_S = 1.0
# A bulk replay waits while one of its queues has workers and this many ready executions, since new executions would
# queue up behind the replayed ones. It still takes a slice every LONGEST_DELAY_S, so a permanent backlog cannot stop
# it.
BACKLOG = 2_000
LONGEST_DELAY_S = 1.0


@dataclass(frozen=True, slots=True)
class _Replay:
    """The queues to which a bulk replay's last slice added executions, and the monotonic time of that slice."""

    queues: Collection[str]
    sliced_s: float


class BulkLoop:
    """Advances the running bulk actions round-robin.

    The engine calls `poll` at least once a second while this node leads. Replays create new work, so they wait while
    `refusal_of_work` returns an error, such as for nearly full disks.
    """

    def __init__(
        self, machine: Machine, submit: Submit, clock: Clock, *, refusal_of_work: Callable[[], Exception | None]
    ) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._refusal_of_work = refusal_of_work
        self._in_flight = False
        # The monotonic time at which the pause after the last BulkSlice ends.
        self._not_before_s = 0.0
        # The applied index at which no action was running. Nothing is read again until another entry is applied.
        self._idle_at_index = -1
        # The round-robin cursor: the id of the action that had the last slice.
        self._last_action = 0
        # The running replays that have had a slice, by action id.
        self._replays: dict[int, _Replay] = {}

    def poll(self, now_s: float) -> float | None:
        """Proposes a BulkSlice for the next action that may take one.

        Returns the seconds that are left of the pause after the last BulkSlice, or None outside that pause.
        """
        if self._in_flight or self._idle_at_index == self._machine.applied_index:
            return None
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        running = bulk_actions.running(self._machine.view())
        self._replays = {number: replay for number, replay in self._replays.items() if number in running}
        if not running:
            self._idle_at_index = self._machine.applied_index
        for number in sorted(running, key=lambda number: number <= self._last_action):
            if not self._waits_for_backlog(number, now_s) and self._propose(number, now_s):
                break
        return None

    def _waits_for_backlog(self, number: int, now_s: float) -> bool:
        replay = self._replays.get(number)
        if replay is None or now_s >= replay.sliced_s + LONGEST_DELAY_S:
            return False
        served = self._machine.served_queues()
        return any(queue in served and self._machine.ready_by_queue.get(queue, 0) >= BACKLOG for queue in replay.queues)

    def _propose(self, number: int, now_s: float) -> bool:
        view = self._machine.view()
        stored = bulk_actions.get_action(view, number)
        action = bulk_actions.with_progress(stored)
        is_replay = action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS
        if is_replay and self._refusal_of_work() is not None:
            return False
        items, passed = find_items(view, action, stored.passed, limit=SLICE_ITEMS, max_cost=SEARCH_COST)
        if is_replay:
            profiles = {execution_row[rows.EXECUTION_PROFILE] for execution_row in items.values()}
            self._replays[number] = _Replay({get_profile(view, profile).queue for profile in profiles}, now_s)
        self._in_flight, self._last_action = True, number
        bulk_slice = command_pb2.BulkSlice(
            action=number, passed_before=stored.passed, passed_after=passed, items=[*items]
        )
        self._submit(command_pb2.Command(bulk_slice=bulk_slice), 1 + OPS_PER_ITEM * len(items), self._on_result)
        return True

    def _on_result(self, result: Result) -> None:
        self._in_flight = False
        self._not_before_s = self._clock.monotonic() + (FAILED_WAIT_S if isinstance(result, Rejected) else PAUSE_S)
