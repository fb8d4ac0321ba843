import gc
import weakref

from raftsched.state.scheduler.lanes import ENTRY_BYTES, Runs
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueues


class Entry(bytearray):
    """The content of a lane, to which a test can hold a weak reference."""


def backlog(tenants: int) -> TenantQueues:
    queues = TenantQueues(1, lambda _: LaneGroup(0, "h", "default", 1), set())
    queues.add(Runs(1, 0, 0, tenants, [*range(tenants)], [], [bytes(ENTRY_BYTES)] * tenants))
    return queues


def visited_references(queues: TenantQueues) -> int:
    """Counts the references that a full collection follows, from the tracked objects among all parts of `queues`."""
    seen: set[int] = set()
    parts: list[object] = [queues]
    count = 0
    while parts:
        if id(part := parts.pop()) not in seen and not callable(part):
            seen.add(id(part))
            parts += (referents := gc.get_referents(part))
            count += len(referents) * gc.is_tracked(part)
    return count


def test_a_full_collection_does_not_grow_with_the_tenants() -> None:
    assert visited_references(backlog(16_000)) < 1.2 * visited_references(backlog(4_000))


def test_a_discarded_backlog_is_freed_despite_its_cycles() -> None:
    queues = backlog(2_000)
    queues.tenants[1_999].lanes[0] = Entry(ENTRY_BYTES)
    entry = weakref.ref(queues.tenants[1_999].lanes[0])
    queues.throttle_lane(queues.tenants[1_999], 0)
    queues.throttle_tenant(queues.tenants[1_998])
    del queues
    gc.collect()
    assert entry() is None
