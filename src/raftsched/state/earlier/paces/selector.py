"""The selector of level 6, which chooses an open breaker's probes within each pass (breaker_probes.py)."""

from collections.abc import Iterable, Sequence
from functools import partial

from raftsched.state.earlier.paces import breaker_probes
from raftsched.state.scheduler.candidates import Candidates, Window
from raftsched.state.scheduler.lanes import KEY_BITS, Entries
from raftsched.state.scheduler.selector import Selector
from raftsched.state.scheduler.tenant_queues import TenantQueue, TenantQueues


class SelectorOfLevel6(Selector):
    def _candidates(self, windows: list[Window]) -> Candidates:
        found = super()._candidates(windows)
        if self._allowance.circuits.open:
            breaker_probes.rotate_ages(found.lanes, self._allowance)
        return found

    def _pop_each(
        self, ready: TenantQueues, queues: Sequence[TenantQueue], lanes: Iterable[int], counts: list[int]
    ) -> list[Entries]:
        if not self._allowance.circuits.open:
            return ready.pop_each(queues, lanes, counts)
        return [*map(partial(self._pop_or_probe, ready), queues, lanes, counts)]

    def _pop_or_probe(self, ready: TenantQueues, queue: TenantQueue, lane: int, count: int) -> Entries:
        group = ready.groups[lane >> KEY_BITS]
        place = ready.queue, queue.tenant, group.handler_id, group.namespace_id
        if count == 1 and (probe := breaker_probes.choose(self._allowance, place, queue.lanes[lane])):
            return ready.remove(queue.tenant, lane, probe)
        return ready.pop_each([queue], [lane], [count])[0]

    def _choose_probes(self) -> None:
        pass
