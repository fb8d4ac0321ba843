"""Reads a bounded part of an execution's journal and of its tree of children, for the `journal` commands."""

from collections import deque
from dataclasses import dataclass, field
from itertools import islice

from raftsched.client import Child, ExecutionNotFound, JournalEntry, JournalEntryType, SyncClient

_PAGE_SIZE = 1_000
_ENTRIES_OF_CHILD = 10
# No further spawn or child is read once this many rows have been added below the execution's own entries.
_MAX_NESTED_ROWS = 150


@dataclass(frozen=True, slots=True)
class EntryNode:
    """A journal entry. For a spawn, `children` is a sample."""

    entry: JournalEntry
    children: list["ChildNode"] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class ChildNode:
    """A child, with the newest entries of its own journal."""

    child: Child
    entries: list[EntryNode] = field(default_factory=list)


def read_entries(client: SyncClient, execution_id: int, start: int, limit: int) -> list[EntryNode]:
    entries = client.journal(execution_id, start=start, page_size=min(limit, _PAGE_SIZE))
    return [EntryNode(entry) for entry in islice(entries, limit)]


def add_descendants(
    client: SyncClient, execution_id: int, entries: list[EntryNode], *, per_spawn: int, depth: int | None
) -> None:
    """Fills in the children of these entries, and the children's journals, breadth first."""
    unread: deque[tuple[int, int, EntryNode | ChildNode]] = deque((execution_id, 0, one) for one in _spawns(entries))
    rows = 0
    while unread and rows < _MAX_NESTED_ROWS:
        execution, generation, node = unread.popleft()
        try:
            if isinstance(node, ChildNode) and (journal := node.child.journal):
                start = max(0, journal.entries - _ENTRIES_OF_CHILD)
                node.entries.extend(read_entries(client, execution, start, _ENTRIES_OF_CHILD))
                unread.extend((execution, generation, one) for one in _spawns(node.entries))
                rows += len(node.entries)
            elif isinstance(node, EntryNode) and generation != depth:
                sample = client.children(
                    execution, spawn=node.entry.spawn or 0, sample=True, with_values=True, page_size=per_spawn
                )
                node.children.extend(map(ChildNode, sample))
                unread.extend((one.child.execution_id or 0, generation + 1, one) for one in node.children)
                rows += len(node.children) or 1
        except ExecutionNotFound:
            # Retention has removed the execution since it was listed, so its row stays without descendants.
            continue


def _spawns(entries: list[EntryNode]) -> list[EntryNode]:
    """Returns the spawns with unfinished children, then those with failed ones, then the others, each newest first."""
    ranked = {
        (not counts.unfinished, not counts.failed, -one.entry.position): one
        for one in entries
        if one.entry.type is JournalEntryType.SPAWN and (counts := one.entry.children) and counts.total
    }
    return [ranked[rank] for rank in sorted(ranked)]
