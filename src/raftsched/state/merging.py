"""Merges like commands, so that their fixed cost is paid once, and divides the result among them.

A node merges the commands of its own round before it proposes them (dispatch/merging.py). The state machine also
merges those of one log entry, which may contain the rounds of several nodes. It may reorder the commands of different
nodes for that: they are concurrent, so the leader could have received them in any order.
"""

from collections import Counter, deque
from collections.abc import Hashable, Iterator, Sequence
from itertools import groupby, islice, pairwise
from typing import NamedTuple

from google.protobuf.message import DecodeError

from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.errors import FATAL, RaftschedError
from raftsched.state.commands.create_many import MAX_REQUESTS
from raftsched.state.commands.joined_leases import apply_joined
from raftsched.state.commands.table import Apply
from raftsched.state.context import ApplyContext
from raftsched.state.results import Acknowledged, CreatedEach, KeysChanged, KeysWritten, Renewed, Result, StartsClaimed
from raftsched.store.id_columns import unpack_ids
from raftsched.store.keys import ID_BYTES

# The sessions of a Renew share one budget for revoking leases.
MAX_RENEWALS = 500
# The most that the commands of an entry are merged into, in executions, sessions or requests. All replicas must agree
# on these numbers. A LeaseMany counts as 0 items, because commands/joined_leases.py bounds those.
_MOST_ITEMS = {
    "started": 8_000,
    "ack": 8_000,
    "fail": 2_000,
    "release": 8_000,
    "renew": MAX_RENEWALS,
    "create_many": MAX_REQUESTS,
    "lease_many": 0,
}
_REPORTS = ("started", "ack", "fail", "release")
# Copying a larger command would cost more than merging saves.
_MAX_COMMAND_BYTES = 512 << 10
# A command with any other field, such as the restriction to a session, is applied alone.
_MERGEABLE_FIELDS = frozenset({"origin", "request", "clock_epoch", *_MOST_ITEMS})


class Merged(NamedTuple):
    """Two or more commands of an entry that are applied as one."""

    operation: str
    commands: list[Command]


def plan(context: ApplyContext, entry: Sequence[bytes]) -> Sequence[bytes | Merged]:
    """Returns an entry's commands in the order of applying them, which keeps the order of each node's commands."""
    try:
        commands = [*map(Command.FromString, entry)]
    except DecodeError:
        # No node proposes such a command. The machine counts it when its turn comes.
        return entry
    operations = [command.WhichOneof("op") or "" for command in commands]
    if len({*operations}) == len(operations):
        return entry
    # Commands can be merged if their labels are equal. One that must stay alone has its position as its label.
    labels: list[Hashable] = [*range(len(entry))]
    seen: set[tuple[int, int]] = set()
    for at, (command, operation) in enumerate(zip(commands, operations, strict=True)):
        # Whether a duplicate is applied depends on the result of its first copy.
        is_first = (identity := (command.origin, command.request)) not in seen and identity not in context.refusals
        seen.add(identity)
        if (
            is_first
            and operation in _MOST_ITEMS
            and len(entry[at]) <= _MAX_COMMAND_BYTES
            and _is_plain(context, command)
        ):
            labels[at] = operation, command.started.started_ms, command.renew.grant_timeout_ms
    origins = [command.origin for command in commands]
    barriers = [at for at, command in enumerate(commands) if command.create_many.follows_reports]
    return [
        Merged(operations[part[0]], [commands[at] for at in part]) if len(part) > 1 else entry[part[0]]
        for start, stop in pairwise([0, *barriers, len(entry)])
        for alike in _aligned(range(start, stop), origins, labels)
        for part in (_independent(commands, alike, operations[alike[0]]) if len(alike) > 1 else [alike])
    ]


def _is_plain(context: ApplyContext, command: Command) -> bool:
    is_current = command.request != 0 and command.clock_epoch >= context.rewind.epoch
    return is_current and _MERGEABLE_FIELDS.issuperset([field.name for field, _ in command.ListFields()])


def _aligned(section: range, origins: Sequence[int], labels: Sequence[Hashable]) -> Iterator[list[int]]:
    """Yields the section's positions, in lists with one label each, and in each origin's order.

    As in C3 linearization, a label waits while some origin has it further back. For example, [ack, lease] and
    [started, ack, renew, lease] yield started, both acks, renew, and both leases. Otherwise the earliest goes first.
    """
    positions: dict[int, list[int]] = {}
    for at in section:
        positions.setdefault(origins[at], []).append(at)
    queues = [deque([([*run], label) for label, run in groupby(own, labels.__getitem__)]) for own in positions.values()]
    further_back = Counter([label for queue in queues for _, label in islice(queue, 1, None)])
    while queues := [queue for queue in queues if queue]:
        _, (_, chosen) = min([(further_back[queue[0][1]] > 0, queue[0]) for queue in queues])
        alike: list[int] = []
        for queue in queues:
            if queue[0][1] == chosen:
                alike += queue.popleft()[0]
                if queue:
                    further_back[queue[0][1]] -= 1
        yield sorted(alike)


def _independent(commands: Sequence[Command], alike: Sequence[int], operation: str) -> Iterator[list[int]]:
    """Splits like commands where they would exceed their bound, and where two report on the same execution."""
    part: list[int] = []
    reported: set[int] = set()
    total = 0
    for at in alike:
        executions = _executions(commands[at]) if operation in _REPORTS else []
        size = len(executions or commands[at].renew.sessions or commands[at].create_many.requests)
        if part and (total + size > _MOST_ITEMS[operation] or not reported.isdisjoint(executions)):
            yield part
            part, reported, total = [], set(), 0
        part.append(at)
        reported.update(executions)
        total += size
    yield part


def apply_merged(merged: Merged, apply: Apply, context: ApplyContext) -> Sequence[Result] | None:
    """Returns the result of each command; or None, without any change, if the commands must be applied one by one.

    `context.token` must be the first command's token. Afterwards it is the last token that the commands have used.
    """
    operations = [getattr(command, merged.operation) for command in merged.commands]
    own = [command.origin == context.node_id for command in merged.commands]
    # The first command's proposer counts the metrics of all.
    context.trace, context.caller, context.is_own = "", merged.commands[0].audit.caller, own[0]
    if merged.operation == "lease_many":
        return apply_joined(context, merged.commands)
    joined = type(operations[0])()
    for operation in operations:
        joined.MergeFrom(operation)
    try:
        result = apply(context, joined)
    except FATAL:
        raise
    except RaftschedError:
        # Only the invalid command should get the error.
        return None
    context.token += len(operations) - 1
    return divide(merged.commands, result)


def divide(commands: Sequence[Command], result: Result) -> Sequence[Result]:
    """Returns each command's part of the merged command's result.

    An execution that is stale counts as stale for every command that names it.
    """
    if isinstance(result, Acknowledged) and result.stale:
        stale = set(result.stale)
        return [Acknowledged([*dict.fromkeys(filter(stale.__contains__, _executions(one)))]) for one in commands]
    if isinstance(result, Renewed) and result.lost:
        lost = set(result.lost)
        return [Renewed([each.session for each in one.renew.sessions if each.session in lost]) for one in commands]
    if isinstance(result, CreatedEach):
        created = iter(result.results)
        return [CreatedEach([*islice(created, len(one.create_many.requests))]) for one in commands]
    if isinstance(result, StartsClaimed):
        outcomes = iter(result.outcomes)
        return [StartsClaimed([*islice(outcomes, len(one.claim_starts.sessions))]) for one in commands]
    if isinstance(result, KeysChanged):
        changed = iter(result.results)
        completed = [[*islice(changed, len(one.change_keys.completions))] for one in commands]
        return [
            KeysChanged([*first, *islice(changed, len(one.change_keys.claims))])
            for one, first in zip(commands, completed, strict=True)
        ]
    if isinstance(result, KeysWritten):
        sets = iter(result.sets)
        return [KeysWritten([next(sets) for call in one.write_keys.calls for _ in call.writes]) for one in commands]
    return [result] * len(commands)


def _executions(command: Command) -> list[int]:
    """Returns the executions that a report names. The report need not be valid."""
    packed = b"".join([block.executions for block in getattr(command, command.WhichOneof("op") or "").blocks])
    singly = [failure.execution for failure in command.fail.failures]
    return [*unpack_ids(packed[: len(packed) // ID_BYTES * ID_BYTES]), *singly]
