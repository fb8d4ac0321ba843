"""The engine of a node that converts its state: it runs Raft and the migrations, and serves only its status."""

import logging
import math
from dataclasses import replace

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.pending import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import Settled, node_converts
from raftsched.node.conversion.machine import ConvertingMachine, open_stand_in
from raftsched.node.engine import LONGEST_WAIT_S, Engine
from raftsched.node.upgrade import set_level_command
from raftsched.state.results import Rejected
from raftsched.store.settled import ADDING_CHECKSUMS
from raftsched.v1 import cluster_pb2

logger = logging.getLogger(__name__)

LOG_EVERY_S = 5.0
# The slices of the migrations in one entry. Several share its round trip and flushes.
_TICKS_PER_ENTRY = 4
_TICK_LIMIT = 2_000
_NO_EXPIRY_MS = (1 << 32) - 1
_WORSE_THAN_CONVERTING = (
    cluster_pb2.NODE_HEALTH_DIVERGED,
    cluster_pb2.NODE_HEALTH_DRAINING,
    cluster_pb2.NODE_HEALTH_NOT_A_MEMBER,
)


class ConvertingEngine(Engine):
    """`poll` raises Settled once the node can restart with the live machine."""

    machine: ConvertingMachine
    _store_type, _machine_type = staticmethod(open_stand_in), ConvertingMachine
    # The next time to log the progress.
    _log_at_s = -math.inf

    def poll(self) -> float:
        if self._diverged:
            self._report_corruption()
            return LONGEST_WAIT_S
        self._upgrade.refuse_earlier_cluster()
        wait_s = self.replica.tick() if self.machine.left else 0.0
        if not self.machine.left:
            self.machine.commit()
            raise Settled
        self._sync_membership()
        self._detect_snapshot()
        now_s = self.clock.monotonic()
        self._watch_disks(now_s)
        self._reports.send_overdue(now_s)
        self._transport.flush()
        if now_s >= self._log_at_s:
            self._log_at_s = now_s + LOG_EVERY_S
            logger.info("%s", self._progress())
        if self.replica.is_leader and self.machine.applied_index == self.replica.last_log_index and self._propose():
            return 0.0
        return min(wait_s, LONGEST_WAIT_S, max(0.0, self._reports.next_overdue_s - now_s))

    def _propose(self) -> bool:
        """Appends the next step, and returns whether there was one. All earlier entries are applied."""
        if self._obstacle():
            return False
        if missing := range(self.machine.level + 1, levels.LOWEST + 1):
            return self.replica.append_level([set_level_command(level) for level in missing])
        # No worker can renew its session now, so nothing expires. Backfills wait too.
        tick = command_pb2.Tick(
            limit=_TICK_LIMIT, grace_ms=_NO_EXPIRY_MS, defers_backfills=True, defers_run_timeouts=True
        )
        return self.replica.append_level([command_pb2.Command(tick=tick).SerializeToString()] * _TICKS_PER_ENTRY)

    def _obstacle(self) -> str:
        if self.disk_watch.is_any_tight and ADDING_CHECKSUMS in self.machine.left:
            return "a node's disk is nearly full: free some space, or enlarge it"
        has_majority = self.replica.has_quorum or self.replica.membership.voters == {self._config.node_id}
        return "" if has_majority else "it needs a majority of the nodes, so start them with this release"

    def _progress(self) -> str:
        machine, obstacle = self.machine, self._obstacle()
        text = (
            f"node {self._config.node_id} converts the data of an earlier release: {', '.join(machine.left)}. Since its"
            f" start, it has applied {machine.applied_index - machine.first_index:,} entries and rewritten"
            f" {machine.rewritten_bytes >> 20:,} MiB, of a state of {machine.first_bytes >> 20:,} MiB"
        )
        return f"{text}. It waits, because {obstacle}" if obstacle else text

    def submit(self, command: command_pb2.Command, ops: int, on_result: OnResult, **_options: object) -> None:  # noqa: ARG002
        on_result(Rejected(node_converts()))

    submit_for_caller = submit

    def view(self) -> ClusterView:
        view = super().view()
        return replace(view, warnings=(self._progress(), *view.warnings), has_cluster_state=False)

    @property
    def health(self) -> int:
        health = super().health
        return health if health in _WORSE_THAN_CONVERTING else cluster_pb2.NODE_HEALTH_CONVERTING
