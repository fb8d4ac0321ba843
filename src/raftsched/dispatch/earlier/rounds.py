"""Plans rounds for the levels that lack SetSlots, CreateMany, LeaseMany or NameHandlers."""

from collections.abc import Iterator, Mapping
from functools import partial

from raftsched.dispatch.lease_planner import COMMANDS_AT_ONCE, LeasePlanner
from raftsched.dispatch.placement import Division, Work
from raftsched.dispatch.ports import Proposal
from raftsched.dispatch.rounds import TIMEOUT_S, Rounds
from raftsched.dispatch.stream_groups import LEASE_LIMIT, Group, Stream
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.store import keys


def use_level(rounds: Rounds, level: int) -> None:
    """Gives the rounds and their planner the behaviour of a level.

    The objects change their class, because open streams and commands in flight refer to them. The subclasses must
    therefore add no fields.
    """
    rounds.__class__ = Rounds if level >= levels.CREATE_MANY else _RoundsOfLevel4
    plan_for_level(rounds.planner, level)


def plan_for_level(planner: LeasePlanner, level: int) -> None:
    earlier: type[LeasePlanner] = _PlannerOfLevel4 if level >= levels.HANDLER_ROUTING else _PlannerOfLevel1
    earlier = _PlannerOfLevel5 if level >= levels.LEASE_MANY else earlier
    planner.__class__ = LeasePlanner if level >= levels.PLACEMENT else earlier
    planner.review_now()


class _RoundsOfLevel4(Rounds):
    """Carries no creates, but still fires and leases their jobs."""

    def add(self, proposal: Proposal, timeout_s: float = TIMEOUT_S) -> bool:
        if proposal.command.HasField("create_many"):
            self.planner.expect(proposal.command.create_many)
            return False
        return super().add(proposal, timeout_s)


class _PlannerOfLevel5(LeasePlanner):
    """Records no slots, fills one stream after the other, and proposes a Fire for the due jobs of creates."""

    _registers_pools = False

    def plan(self, limit: int = LEASE_LIMIT, unpaced_limit: int = LEASE_LIMIT, slowdown: float = 1.0) -> list[Proposal]:
        count, leases = self._expected, super().plan(limit, unpaced_limit, slowdown)
        if not count or self._is_stopped:
            return leases
        # All shards are named, because a job's shard follows from its id, which is not assigned yet.
        fire = command_pb2.Fire(shards=range(keys.SHARDS), limit=count)
        return [Proposal(command_pb2.Command(fire=fire), count, lambda _result: None), *leases]

    def _divide(self, _group: Group, _work: Work, _now_s: float) -> Division:
        return Division(None)

    def plan_slots(self) -> list[Proposal]:
        return []


class _PlannerOfLevel4(_PlannerOfLevel5):
    """Proposes a Lease for each stream, which takes up to its whole limit before the next stream gets anything."""

    _streams_at_once = COMMANDS_AT_ONCE
    _registers_large = False

    def _covered_by(self, _stream: Stream, limit: int) -> int:
        return limit

    def _commands(
        self, group: Group, shares: Mapping[Stream, int], _likely: int, _division: Division
    ) -> Iterator[Proposal]:
        queues = group.next_queues()
        for one, limit in shares.items():
            lease = command_pb2.Lease(
                session=one.session, queues=queues, limit=limit, payload_bytes_limit=one.bytes_limit
            )
            yield Proposal(command_pb2.Command(lease=lease), limit, partial(self._deliver, group, [one], limit))


class _PlannerOfLevel1(_PlannerOfLevel4):
    """Registers no handlers."""

    def _place(self, stream: Stream) -> None:
        self._join_group(stream, self._machine.handlers_of(stream.session))
