"""What the lease planner knows about each worker stream and each group of like streams. Only it changes them."""

import math
import sys
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from raftsched.internal.v1.command_pb2 import POOLING_UNSPECIFIED, Pooling
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.commands.lease import MAX_EXECUTIONS
from raftsched.state.results import Leased
from raftsched.v1.worker_pb2 import SlotPool

# The most executions that one round leases. It bounds the round's duration.
LEASE_LIMIT = MAX_EXECUTIONS
# The most payload bytes that one command leases, since a lease reaches its worker as a single message.
PAYLOAD_BYTES_LIMIT = 16 << 20
# A command is planned for less, because sizes vary, and a selection that exceeds the limit must be repeated.
_PLANNED_BYTES = PAYLOAD_BYTES_LIMIT * 7 // 8


@dataclass(slots=True, eq=False)
class Stream:
    """The credit of one connection.

    If the worker has a slot pool, a second object has the pool's credit, and joins the group of the pooled handlers.
    The two refer to each other as `pooled` and `whole`. Invariant: a round leases for at most one of them.
    """

    session: int
    queues: tuple[str, ...]
    uses_exchanges: bool
    # Delivers a lease. It is None once the stream has closed.
    on_leased: Callable[[Leased], None] | None
    # The handlers from the worker's Hello, until the replicated state is known to have them, and whether the
    # NameHandlers command that registers them is in flight.
    unnamed: frozenset[str]
    is_naming: bool = False
    # Whether the Hello accepts large payloads, until NameHandlers has registered that.
    takes_large: bool = False
    # Whether its latest lease had a large payload. It then gets no prefetch, so its slots bound the worker's memory.
    had_large: bool = False
    # Whether a lease has found only executions that are too long to prefetch. The next credit clears it.
    had_only_long: bool = False
    # None while its handlers are being registered, and after it has closed.
    group: "Group | None" = None
    # Running totals from the start of the stream: the executions that the worker accepts, and those that it has got.
    credit_total: int = 0
    granted: int = 0
    # How much of the unused credit is for executions that would have to wait for a slot.
    prefetch: int = 0
    # The most unused credit that the stream has ever had, which estimates its worker's capacity.
    capacity: int = 0
    # The most free slots that the worker has offered at once, and whether it has ever asked for more than its slots.
    most_free: int = 0
    has_prefetched: bool = False
    # The worker's slots, as it has stated them, or else as far as this stream's credit has shown them.
    slots: int = 0
    states_slots: bool = False
    # Whether the worker offers its free slots on this stream, and not just the one for a lone job (rule W46).
    is_home: bool = False
    # Whether the worker's response to a lease is overdue.
    is_silent: bool = False
    # The number of the first plan after the worker's latest message.
    heard_for_plan: int = 0
    pooled: "Stream | None" = None
    whole: "Stream | None" = None
    # For credit_split.py: this part's completions until `counted_s`, in all and with exponential decay.
    finished: int = 0
    recently_finished: float = 0.0
    counted_s: float = -math.inf
    # The slot pool from the worker's Hello, until NameHandlers has registered it.
    unnamed_pool: SlotPool | None = None
    # While its worker is ejected: a group of its own, which paces its leases apart from those of `group`.
    apart: "Group | None" = None
    # When a plan last looked for a lease of that group.
    examined_s: float = -math.inf
    # The most executions and bytes that the connection can carry in the next lease (lease_pace.py).
    size_limit: int = LEASE_LIMIT
    bytes_limit: int = PAYLOAD_BYTES_LIMIT

    @property
    def limit(self) -> int:
        if (self.whole or self).had_only_long:
            return self.free_slots
        if whole := self.whole:
            return self.free_slots if whole.had_large else min(self.credit_total - self.granted, whole.limit)
        return self.free_slots if self.had_large else min(self.credit_total - self.granted, self.size_limit)

    @property
    def free_slots(self) -> int:
        most = self.whole.free_slots if self.whole else self.size_limit
        return max(0, min(self.credit_total - self.granted - self.prefetch, most))


@dataclass(slots=True, eq=False)
class Group:
    """This node's streams with the same queues and handlers. `streams` counts them."""

    queues: tuple[str, ...]
    handlers: HandlerSet
    pooling: "Pooling" = POOLING_UNSPECIFIED
    streams: int = 0
    # The streams that can take a lease, each with the time since which it could, longest first.
    available: dict[Stream, float] = field(default_factory=dict)
    # The position in `queues` at which the next lease begins. A backlog in a fixed first queue would starve the others.
    first_queue: int = 0
    # The number of jobs for this group that are being created, and are due at once; see `LeasePlanner.expect`.
    expected: int = 0
    # The queue and handler of each of those jobs.
    expected_names: set[tuple[str, str]] = field(default_factory=set)
    # The most executions that its next lease is likely to get; see _GUESS_GROWTH in lease_planner.py.
    guess: int = sys.maxsize
    # How many executions fit into one command, at the size of those in its latest lease.
    fitting: int = LEASE_LIMIT
    # How many executions its latest lease has got, if that has left others throttled by a limit. Otherwise 0.
    admitted: int = 0
    # The time and the log index since which it has had work to lease. The time is infinite while it has none.
    waiting_since_s: float = math.inf
    waiting_since_index: int = 0
    leases_in_wait: int = 0
    # When it last left all its work to other workers (placement.py).
    yielded_s: float = -math.inf
    # Whether other workers had room for its work when that was last divided.
    has_rivals: bool = False
    # When the group last got executions, and when it last got none.
    served_s: float = -math.inf
    emptied_s: float = -math.inf

    def note_sizes(self, leases: Collection[Leased]) -> None:
        """Sets `fitting`. If a command had shares for more, each worker would get a message with a tiny lease."""
        size_bytes = sum([sum(map(len, one.payloads)) for one in leases])
        mean_bytes = size_bytes // sum([len(one.executions) for one in leases]) if size_bytes else 0
        # A large payload is worth a message of its own.
        self.fitting = _PLANNED_BYTES // mean_bytes if 0 < mean_bytes <= SMALL_PAYLOAD_MAX_BYTES else LEASE_LIMIT

    def next_queues(self) -> tuple[str, ...]:
        """Returns the queues in the order for the next lease, and rotates that order."""
        first, self.first_queue = self.first_queue, (self.first_queue + 1) % len(self.queues)
        return self.queues[first:] + self.queues[:first]
