"""Merges the commands of workers and senders into a few, and gives each the result that it would have got alone."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain

from raftsched.dispatch.ports import Proposal
from raftsched.dispatch.worker_messages import COMPLETED_AT_ONCE, FAILED_AT_ONCE
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import BATCH_MAX_BYTES, DEDUP_BULK_MAX_REQUESTS, START_CLAIMS_MAX
from raftsched.state.commands.create_many import MAX_REQUESTS, request_of
from raftsched.state.commands.keep_notes import MAX_NOTES
from raftsched.state.merging import MAX_RENEWALS, divide
from raftsched.state.results import Acknowledged, CreatedEach, Rejected, Result
from raftsched.store.keys import ID_BYTES

# The operations that wait for a round, each with the most that one command may carry, in the order of a round. That
# order is the life of a lease, so no command overtakes one that it depends on. For example, a heartbeat no longer lists
# a released lease, and would make it a lost one if it came first.
MERGED_AT_ONCE = {
    "change_keys": DEDUP_BULK_MAX_REQUESTS,
    "write_keys": DEDUP_BULK_MAX_REQUESTS,
    "spawn_children": 1,
    "cancel_children": 1,
    "check_wait": 1,
    "amend_journal": 1,
    "set_cleanup": 1,
    "continue_as_new": 1,
    "keep_notes": MAX_NOTES,
    "started": COMPLETED_AT_ONCE,
    "ack": COMPLETED_AT_ONCE,
    "fail": FAILED_AT_ONCE,
    "release": COMPLETED_AT_ONCE,
    "claim_starts": START_CLAIMS_MAX,
    "renew": MAX_RENEWALS,
    "close_session": 1,
    "create_many": MAX_REQUESTS,
}
MAX_MERGED_BYTES = 1 << 20
_MAX_MERGED_CREATES_BYTES = BATCH_MAX_BYTES // 2
# Storing a new schedule costs as much as this many jobs.
_SCHEDULE_OPS = 4


def merge(operation: str, waiting: Sequence[Proposal], propose_alone: Callable[[Proposal], None]) -> Iterator[Proposal]:
    """Yields the merged commands for one operation.

    `propose_alone` is called for each original whose own result cannot be derived from the merged one.
    """
    if len(waiting) == 1:
        yield waiting[0]
        return
    # The restriction to a session applies to a whole command. Usually it is 0.
    alike: dict[int, list[Proposal]] = {}
    for one in waiting:
        alike.setdefault(one.command.session, []).append(one)
    for proposals in alike.values():
        for part, serialized in _within_bounds(proposals, operation):
            if len(part) == 1:
                yield part[0]
            else:
                # Parsing concatenated messages merges them, which appends their repeated fields.
                command = command_pb2.Command.FromString(b"".join(serialized))
                yield Proposal(command, sum(one.ops for one in part), partial(_divide, part, propose_alone))


def as_create_many(single: Proposal) -> Proposal:
    """Returns the form in which a CreateJobs that `is_single` can be merged."""

    def on_result(result: Result) -> None:
        single.on_result(result.results[0] if isinstance(result, CreatedEach) else result)

    command = command_pb2.Command()
    command.create_many.requests.append(request := request_of(single.command))
    extra_ops = _SCHEDULE_OPS * bool(request.schedule) + len(request.job.upstreams) // ID_BYTES
    return Proposal(command, single.ops + extra_ops, on_result)


def _within_bounds(proposals: Sequence[Proposal], operation: str) -> Iterator[tuple[list[Proposal], list[bytes]]]:
    most_ops = MERGED_AT_ONCE[operation]
    most_bytes = _MAX_MERGED_CREATES_BYTES if operation == "create_many" else MAX_MERGED_BYTES
    part: list[Proposal] = []
    serialized: list[bytes] = []
    ops = size_bytes = 0
    for one in proposals:
        data = one.command.SerializeToString()
        if part and (ops + one.ops > most_ops or size_bytes + len(data) > most_bytes):
            yield part, serialized
            part, serialized, ops, size_bytes = [], [], 0, 0
        part.append(one)
        serialized.append(data)
        ops, size_bytes = ops + one.ops, size_bytes + len(data)
    yield part, serialized


def _divide(originals: Sequence[Proposal], propose_alone: Callable[[Proposal], None], result: Result) -> None:
    if isinstance(result, Rejected) and isinstance(result.error, InvalidField):
        # The merged command has changed nothing. Only the worker whose part is invalid should get the error.
        for one in originals:
            propose_alone(one)
        return
    parts = divide([one.command for one in originals], result)
    stale = [part.stale if isinstance(part, Acknowledged) else () for part in parts]
    mentions = Counter(chain.from_iterable(stale))
    for one, part, own in zip(originals, parts, stale, strict=True):
        if own and any(mentions[execution] > 1 for execution in own):
            # Two reports name this execution, and only one of them may be stale. Repeating them is harmless.
            propose_alone(one)
        else:
            one.on_result(part)
