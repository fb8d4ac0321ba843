"""A leader's handover: it stops proposing, and pysyncobj asks the chosen voter once that voter has every entry."""

import logging

from raftsched.raft.replication import Replication
from raftsched.raft.shared import Shared

logger = logging.getLogger(__name__)


class Handover:
    def __init__(self, shared: Shared, replication: Replication) -> None:
        self._clock, self._roster, self._progress = shared.clock, shared.roster, replication.progress
        self._consensus, self._wire = shared.consensus, shared.wire
        self._timeout_s = shared.config.election_timeout_max_ms / 1000
        self.target: int | None = None
        self._until_s = 0.0
        # Voters that were asked and did not take over: their clocks are off, say.
        self._unfit: set[int] = set()

    def begin(self, target: int | None) -> bool:
        """A voter that did not take over is chosen again only after all others."""
        if not self._consensus.is_leader:
            return False
        if self.target is not None and target in (None, self.target):
            # Asking again does not extend the time.
            return True
        recovered = (peer for peer, progress in self._progress.items() if progress.counts)
        candidates = self._wire.connected.intersection(recovered, self._roster.membership.voters)
        if target is None and candidates:
            if not candidates - self._unfit:
                self._unfit.clear()
            target = max(candidates - self._unfit, key=lambda peer: (self._consensus.match_index[peer], -peer))
        if target not in candidates:
            return False
        self.target, self._until_s = target, self._clock.monotonic() + self._timeout_s
        logger.info("handing over leadership", extra={"to": target, "term": self._consensus.term})
        return True

    def step(self, now_s: float, *, may_lead: bool) -> None:
        """After an election timeout the leader goes on, or steps down if it may not lead.

        It stays while the target lacks entries: the target could neither get them elsewhere nor win without them.
        """
        if self.target is None:
            return
        request = self._consensus.ask_to_take_over(self.target)
        if now_s >= self._until_s:
            logger.warning("leadership was not taken over", extra={"by": self.target, "term": self._consensus.term})
            self._unfit.add(self.target)
            self.target = None
            if not may_lead and request is not None:
                self.step_down()
        elif request is not None:
            self._wire.post(self.target, request)

    def step_down(self) -> None:
        if self._consensus.is_leader:
            self._consensus.forget_leader("asked to")
            self._consensus.restart_election_timer(extra_s=self._timeout_s)

    def on_leadership_lost(self) -> None:
        self.target = None
        self._unfit.clear()
