"""Implements `raftsched salvage`: makes a backup from a stopped node's directory, which stays unchanged.

The stored state lags behind the log, so the later entries are applied to it in memory, up to the first one that fails.
That includes entries that this node does not know to be committed: another node may have confirmed them to a client.
No entry after a failed one is applied, because it may refer to ids that the failed entry would have assigned.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import lmdb
from google.protobuf.message import DecodeError

from raftsched.common.version import VERSION
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, NodeNotReady, StoreCorrupt, Unsettled
from raftsched.node import corruption_note, identity, removal_note
from raftsched.node.conversion.archive import Rules, live_errors, sealed_rules
from raftsched.node.identity import Identity
from raftsched.node.repair import LOG, STATE
from raftsched.raft.entries import cause_of, content_of, to_apply
from raftsched.raft.log_tail import LogTail
from raftsched.state.machine import Machine
from raftsched.state.queries.cluster import backup_contents
from raftsched.store.environment import Store, unusable
from raftsched.store.files.backup_file import BackupHeader
from raftsched.store.image import backup_of
from raftsched.store.scratch import ScratchStore
from raftsched.v1.cluster_pb2 import BackupContents

_LIVE = Rules(Machine, Store, ScratchStore, backup_of, backup_contents)
_NO_DATA = "the node has none of the cluster's data"
_NOTES = {
    corruption_note.NAME: f"the node had found its data corrupt, so the backup may be too; see {corruption_note.NAME}",
    removal_note.NAME: "the node was no member of the cluster, and lacks all changes since its removal",
}


@dataclass(frozen=True, slots=True)
class MissingEntry:
    """An entry that the log has and the backup lacks. `commands` counts them by description.

    An entry that cannot be read has no `time`.
    """

    index: int
    is_known_committed: bool
    time: datetime | None
    commands: dict[str, int]


@dataclass(frozen=True, slots=True)
class Salvaged:
    """A backup, and the log that it was made from. `failure` says why the first missing entry was not applied."""

    header: BackupHeader
    contents: BackupContents
    commit_index: int
    last_index: int
    last_term: int
    failure: str
    missing: list[MissingEntry]
    warnings: list[str]


def salvage(
    data_dir: Path, write: Callable[[Iterator[bytes]], None], *, before: int | None = None, keeps_corrupt: bool = False
) -> Salvaged:
    """Passes the chunks of a backup to `write`. Applies no entry from the index `before` on.

    Flipped bits are corrected. A row with worse corruption enters the backup only with `keeps_corrupt`.

    Raises NodeNotReady if the node lacks the cluster's data, InvalidField, StoreCorrupt, OtherFormat and OSError.
    """
    owner = _read_identity(data_dir)
    if not (data_dir / STATE / "data.mdb").exists():
        raise NodeNotReady(_NO_DATA)
    try:
        return _salvage(_LIVE, data_dir, owner, write, before, keeps_corrupt)
    except Unsettled:
        with live_errors():
            return _salvage(sealed_rules(), data_dir, owner, write, before, keeps_corrupt)


def _salvage(
    rules: Rules,
    data_dir: Path,
    owner: Identity,
    write: Callable[[Iterator[bytes]], None],
    before: int | None,
    keeps_corrupt: bool,
) -> Salvaged:
    """Raises Unsettled, before it writes anything, if the rules cannot apply the node's entries."""
    try:
        with closing(rules.scratch_store(data_dir / STATE)) as store:
            warnings = store.correct(keeps_corrupt=keeps_corrupt)
            with store.read() as view:
                state = view.state()
            if before is not None and before <= state.applied_index:
                raise InvalidField(f"must be above {state.applied_index}, which the stored state has", field="before")
            with closing(LogTail(data_dir / LOG, state.applied_index, state.applied_term)) as tail:
                end = min(tail.last_index + 1, before or tail.last_index + 1)
                end, failure = _replay(rules, store, tail, end, owner)
                missing = [_describe(tail, index) for index in range(end, tail.last_index + 1)]
            if end == 1:
                raise NodeNotReady(_NO_DATA)
            with store.read() as view, store.readahead.scanning():
                header, chunks = rules.backup_of(view, cluster_id=owner.cluster_id, node=owner.node_id, version=VERSION)
                contents = BackupContents.FromString(rules.backup_contents(view).SerializeToString())
                write(chunks)
    except lmdb.Error as error:
        raise unusable(data_dir / STATE, error) from error
    warnings += [text for name, text in _NOTES.items() if (data_dir / name).exists()]
    if tail.problem:
        warnings.append(f"the backup may lack entries that are not listed, because {tail.problem}")
    return Salvaged(header, contents, tail.commit_index, tail.last_index, tail.last_term, failure, missing, warnings)


def _read_identity(data_dir: Path) -> Identity:
    try:
        return Identity(**json.loads((data_dir / identity.NAME).read_text()))
    except (ValueError, TypeError):
        raise StoreCorrupt(f"{data_dir / identity.NAME} is corrupt") from None


def _replay(rules: Rules, store: ScratchStore, tail: LogTail, end: int, owner: Identity) -> tuple[int, str]:
    """Applies the entries before `end`. Returns the first index that is not applied, and its error if it has failed."""
    if end == tail.first_index:
        return end, ""
    machine = rules.machine(store, node_id=owner.node_id)
    for index in range(tail.first_index, end):
        try:
            term, command, _ = tail.entry(index)
            machine.apply_entry(index, term, to_apply(command))
            # Some of an entry's writes wait for the commit, and may fail too.
            machine.commit()
        except Unsettled:
            raise
        except Exception as error:  # noqa: BLE001 - a bug can raise anything, and the caller reports it
            # The entry is half applied, so the replay starts over.
            store.revert()
            reached, failure = _replay(rules, store, tail, index, owner)
            return reached, failure or cause_of(error)
    return end, ""


def _describe(tail: LogTail, index: int) -> MissingEntry:
    is_committed = index <= tail.commit_index
    try:
        entry = content_of(tail.entry(index).command)
    except (StoreCorrupt, DecodeError):
        return MissingEntry(index, is_committed, None, {"unreadable": 1})
    commands = Counter(map(_describe_command, entry.commands))
    commands += Counter(membership=int(bool(entry.membership)), clock_rewind=int(entry.rewinds))
    return MissingEntry(index, is_committed, datetime.fromtimestamp(entry.now_ms / 1000, UTC), dict(commands))


def _describe_command(data: bytes) -> str:
    """Returns the command's operation, with the call that it stands for, but nothing of a payload."""
    try:
        command = command_pb2.Command.FromString(data)
    except DecodeError:
        return "unreadable"
    operation, call = command.WhichOneof("op") or "unknown", command.audit
    return f"{operation} ({call.action} by {call.caller.name or 'anonymous'})" if call.action else operation
