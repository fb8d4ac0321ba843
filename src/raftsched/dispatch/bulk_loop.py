"""The leader's background loop for bulk actions: searches for the next items, and proposes a BulkSlice for them.

A bulk action, such as a cancel or a replay, applies to all *items* (jobs or executions) that match a filter. One
BulkSlice is in flight at a time, and a pause follows it, so other commands always get in between two slices. The loop
runs on the core thread, except for a search in payloads.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial

from raftsched.dispatch.ports import Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NodeNotReady
from raftsched.raft.ports import Background, Clock
from raftsched.state.commands.bulk import SLICE_ITEMS
from raftsched.state.machine import Machine
from raftsched.state.queries.bulk_search import THREAD_COST, find_items, reads_payloads
from raftsched.state.queries.jobs import get_profile
from raftsched.state.results import Rejected, Result
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store import rows
from raftsched.store.environment import Store, View
from raftsched.v1 import bulk_pb2

# The budget of one slice's search, in units of about a microsecond.
SEARCH_COST = 4_000
# Commands are batched into log entries by their size in *operations*. One item counts as this many.
OPS_PER_ITEM = 20
PAUSE_S = 0.002
FAILED_WAIT_S = 1.0
# The pause before another try, if the store's latest commit does not have a new action yet.
COMMIT_WAIT_S = 0.05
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


@dataclass(frozen=True, slots=True)
class _Found:
    """The result of one search. `queues` are those of the dead letters that a replay has found, and otherwise None."""

    bulk_slice: command_pb2.BulkSlice
    queues: Collection[str] | None


class BulkLoop:
    """Advances the running bulk actions round-robin.

    The engine calls `poll` at least once a second while this node leads. Replays create new work, so they wait while
    `refusal_of_work` returns an error, such as for nearly full disks. `background` runs the searches in payloads.
    """

    def __init__(
        self,
        machine: Machine,
        submit: Submit,
        clock: Clock,
        *,
        refusal_of_work: Callable[[], Exception | None],
        store: Store,
        background: Background,
    ) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._refusal_of_work = refusal_of_work
        self._store = store
        self._background = background
        # Whether a search is running in the background, or its BulkSlice has no result yet.
        self._in_flight = False
        # The monotonic time at which the pause after the last BulkSlice ends.
        self._not_before_s = 0.0
        # The round-robin cursor: the id of the action that had the last slice.
        self._last_action = 0
        # The running replays that have had a slice, by action id.
        self._replays: dict[int, _Replay] = {}

    def poll(self, now_s: float) -> float | None:
        """Proposes a BulkSlice for the next action that may take one.

        Returns the seconds that are left of the pause after the last BulkSlice, or None outside that pause.
        """
        self._background.poll()
        if self._in_flight:
            return None
        if now_s < self._not_before_s:
            return self._not_before_s - now_s
        running = bulk_actions.running(self._machine.view()) if self._machine.has_bulk_actions() else []
        self._replays = {number: replay for number, replay in self._replays.items() if number in running}
        for number in sorted(running, key=lambda number: number <= self._last_action):
            if not self._waits_for_backlog(number, now_s) and self._search(number, now_s):
                break
        return None

    def close(self) -> None:
        self._background.close()

    def _waits_for_backlog(self, number: int, now_s: float) -> bool:
        replay = self._replays.get(number)
        if replay is None or now_s >= replay.sliced_s + LONGEST_DELAY_S:
            return False
        served = self._machine.served_queues()
        return any(queue in served and self._machine.ready_by_queue.get(queue, 0) >= BACKLOG for queue in replay.queues)

    def _search(self, number: int, now_s: float) -> bool:
        view = self._machine.view()
        stored = bulk_actions.get_action(view, number)
        action = bulk_actions.with_progress(stored)
        if action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS and self._refusal_of_work() is not None:
            return False
        self._in_flight, self._last_action = True, number
        if reads_payloads(action):
            self._background.submit(partial(_find_committed, self._store, action, stored.passed), self._on_searched)
        else:
            self._propose(_find(view, action, stored.passed, SEARCH_COST), now_s)
        return True

    def _on_searched(self, found: _Found | None, error: Exception | None) -> None:
        # A node that has lost its leadership meanwhile may have discarded its state for a snapshot.
        if error is not None and not isinstance(error, NodeNotReady):
            raise error
        if found is None:
            self._in_flight, self._not_before_s = False, self._clock.monotonic() + COMMIT_WAIT_S
        else:
            self._propose(found, self._clock.monotonic())

    def _propose(self, found: _Found, now_s: float) -> None:
        if found.queues is not None:
            self._replays[found.bulk_slice.action] = _Replay(found.queues, now_s)
        ops = 1 + OPS_PER_ITEM * len(found.bulk_slice.items)
        self._submit(command_pb2.Command(bulk_slice=found.bulk_slice), ops, self._on_result)

    def _on_result(self, result: Result) -> None:
        self._in_flight = False
        self._not_before_s = self._clock.monotonic() + (FAILED_WAIT_S if isinstance(result, Rejected) else PAUSE_S)


def _find(view: View, action: bulk_pb2.BulkAction, passed: int, max_cost: int) -> _Found:
    items, passed_after = find_items(view, action, passed, limit=SLICE_ITEMS, max_cost=max_cost)
    is_replay = action.kind == bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS
    profiles = {execution_row[rows.EXECUTION_PROFILE] for execution_row in items.values() if is_replay}
    return _Found(
        command_pb2.BulkSlice(action=action.id, passed_before=passed, passed_after=passed_after, items=[*items]),
        {get_profile(view, profile).queue for profile in profiles} if is_replay else None,
    )


def _find_committed(store: Store, action: bulk_pb2.BulkAction, passed: int) -> _Found | None:
    """Searches the store's latest commit, on any thread. Returns None if that commit is older than the action.

    Such a commit may lack some of the action's items.
    """
    with store.read() as view:
        return _find(view, action, passed, THREAD_COST) if action.id in bulk_actions.running(view) else None
