"""Applies adjacent LeaseMany commands, with one selection for the like workers of different nodes.

Apart, each node's command would take only a part of the ready executions, and so would have to compute fair shares.
"""

from collections.abc import Hashable, Sequence

from raftsched.internal.v1.command_pb2 import Command, LeaseMany
from raftsched.state.commands.lease import MAX_EXECUTIONS, apply_leases
from raftsched.state.context import ApplyContext
from raftsched.state.results import LeasedMany

_MOST_BYTES = (1 << 32) - 1


def apply_joined(context: ApplyContext, commands: Sequence[Command]) -> list[LeasedMany]:
    """Returns each command's result. It uses tokens as `apply_leases` does."""
    joins: list[_Join] = []
    for command in commands:
        kind = _kind(context, command.lease_many)
        if not (joins and joins[-1].takes(command, kind)):
            joins.append(_Join(kind))
        joins[-1].add(command)
    own = [join.shares_of.get(context.node_id, range(0)) for join in joins]
    results = apply_leases(context, [join.command for join in joins], own)
    context.token += len(commands) - len(joins)
    return [
        LeasedMany({at - shares.start: leased for at, leased in result.leases.items() if at in shares})
        for join, result in zip(joins, results, strict=True)
        for shares in join.shares_of.values()
    ]


def _kind(context: ApplyContext, many: LeaseMany) -> Hashable:
    """Returns what commands must have in common to be joined."""
    handlers = [context.worker_groups.handlers_of(share.session) for share in many.shares[:1]]
    return frozenset(many.queues), many.payload_bytes_limit, many.pooling, many.moves_retries, *handlers


class _Join:
    """One command with the shares of several. Invariant: it has at most one command of each node."""

    def __init__(self, kind: Hashable) -> None:
        self._kind = kind
        self.command = LeaseMany()
        # The positions of each node's shares, in the order of the commands.
        self.shares_of: dict[int, range] = {}

    def takes(self, command: Command, kind: Hashable) -> bool:
        if kind != self._kind or command.origin in self.shares_of:
            return False
        earlier, more = self.command.shares[:], command.lease_many.shares[:]
        # A session's `most_leased` must count what the earlier commands grant to it.
        served = {share.session for share in earlier if share.limit}
        is_dependent = any(share.limit and share.most_leased and share.session in served for share in more)
        return not is_dependent and sum([share.limit or 1 for share in earlier + more]) <= MAX_EXECUTIONS

    def add(self, command: Command) -> None:
        many, start = command.lease_many, len(self.command.shares)
        if self.shares_of:
            self.command.shares.extend(many.shares)
            self.command.leaves_retries |= many.leaves_retries
            total_bytes = self.command.payload_bytes_limit + many.payload_bytes_limit
            self.command.payload_bytes_limit = min(total_bytes, _MOST_BYTES)
        else:
            self.command.CopyFrom(many)
        self.shares_of[command.origin] = range(start, len(self.command.shares))
