"""The selector of level 6, which chooses an open breaker's probes within each pass (breaker_probes.py)."""

from collections.abc import Callable
from functools import partial

from raftsched.state.earlier.paces import breaker_probes
from raftsched.state.scheduler.candidates import Candidates, Window
from raftsched.state.scheduler.lanes import Entries
from raftsched.state.scheduler.selector import Selector
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueue, TenantQueues


class SelectorOfLevel6(Selector):
    def _candidates(self, windows: list[Window]) -> Candidates:
        found = super()._candidates(windows)
        if self._allowance.circuits.open:
            breaker_probes.rotate_ages(found.lanes, self._allowance)
        return found

    def _popper(self, ready: TenantQueues) -> Callable[[TenantQueue, LaneGroup, int, int], Entries]:
        return partial(self._pop_or_probe, ready) if self._allowance.circuits.open else ready.pop

    def _pop_or_probe(
        self, ready: TenantQueues, queue: TenantQueue, group: LaneGroup, lane: int, count: int
    ) -> Entries:
        place = ready.queue, queue.tenant, group.handler_id, group.namespace_id
        if count == 1 and (probe := breaker_probes.choose(self._allowance, place, queue.lanes[lane])):
            return ready.remove(queue.tenant, lane, probe)
        return ready.pop(queue, group, lane, count)

    def _choose_probes(self) -> None:
        pass
