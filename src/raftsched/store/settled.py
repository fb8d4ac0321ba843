"""Says whether a state is *settled*: it has reached level 8, and the migrations of that rise have ended.

The live state machine runs only on a settled state, or on an empty one. node/conversion/ settles any other.
"""

from collections.abc import Iterator

from raftsched.model import levels
from raftsched.model.errors import Unsettled
from raftsched.store.checksums import coverage
from raftsched.store.environment import View, level_of
from raftsched.store.jobs.declarations import queued_dependency_work
from raftsched.store.jobs.dependency_rows import WorkKind

ADDING_CHECKSUMS = "adding checksums"
# The rows in which the migrations keep their positions: the table, the key, and the work that is left.
_POSITIONS = (
    ("stored_counts", b"\x05", "counting jobs"),
    ("stored_counts", b"\x06", "counting dead letters"),
    ("meta", b"unindexed_executions", "indexing executions"),
    ("meta", b"outdating", "marking outdated dead letters"),
    ("meta", b"hiding_in_audit", "removing search texts from the audit trail"),
)
_EARLIER_READY_QUEUES = ("ready", "suspects", "mixed_runs")


def unsettled_parts(view: View) -> Iterator[str]:
    """Yields a phrase for each kind of work that is left. The view may also be one of the sealed machine."""
    if (level := level_of(view)) < levels.LOWEST:
        yield f"rising from level {level}"
    tables = view.tables
    if coverage.read(lambda key: view.get(tables.meta, key)) != coverage.END:
        yield ADDING_CHECKSUMS
    yield from (work for table, key, work in _POSITIONS if view.get(getattr(tables, table), key) is not None)
    # Above the lowest level, one of these tables is `Tables.head_log`.
    if level <= levels.LOWEST and any(view.entries(getattr(tables, table)) for table in _EARLIER_READY_QUEUES):
        yield "moving the ready queue"
    if any(work.kind == WorkKind.EARLIER_PAUSES for work in queued_dependency_work(view)):
        yield "finding paused workflows"


def is_settled(view: View) -> bool:
    return not any(unsettled_parts(view))


def require_settled(view: View) -> None:
    """Raises Unsettled unless the state is settled or empty."""
    is_empty = level_of(view) == levels.FIRST and not view.state().applied_index
    if not is_empty and not is_settled(view):
        raise Unsettled(level_of(view))
