"""The rows in the table `families` that list the families with orphans; see state/rules/children/orphans.py.

    ORPHANS, Root, family u64 -> empty
    OWN, family u64, ROOT -> Root

Invariant: a family has both rows, or neither.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftsched.store import id_columns, keys
from raftsched.store.environment import Reads
from raftsched.store.executions import families
from raftsched.store.executions.families import ORPHANS, Family, key_of


class Root(NamedTuple):
    """The run at the top of a tree. Retention or the run's next round may have removed its family."""

    job: int
    # One of the run's executions. That is the family's id, except for the family of a round.
    run: int

    @classmethod
    def of(cls, top: Family) -> "Root":
        return cls(top.job, top.id if top.id < families.FIRST_ROUND_ID else top.execution)


def latest_execution(reader: Reads, run: int) -> int:
    """Follows the replays of `Root.run`, as far as its family still shows them."""
    family = families.find(reader, run) or families.of_execution(reader, run)
    return family.execution if family and not family.is_of_past_round else run


def rows_of(family: int, root: Root) -> dict[bytes, bytes]:
    return {key_of(ORPHANS, *root, family): b"", families.own_key(family, families.ROOT): id_columns.pack_ids(root)}


def root_of(reader: Reads, family: int) -> Root | None:
    """Returns the root under which the family is listed, if it is."""
    value = reader.get(reader.tables.families, families.own_key(family, families.ROOT))
    return Root(*keys.unpack_pair(value)) if value else None


def below(reader: Reads, packed_job: bytes) -> Iterator[int]:
    """Returns the listed families in all trees of the job."""
    return (keys.unpack_id(key[-keys.ID_BYTES :]) for key in families.scan_keys(reader, ORPHANS + packed_job))


def runs(reader: Reads, packed_job: bytes) -> Iterator[int]:
    """Yields the job's executions whose trees have orphans. Each takes one seek."""
    cursor, prefix, root = reader.cursor(reader.tables.families), ORPHANS + packed_job, 0
    while cursor.set_range(prefix + keys.pack_id(root + 1)) and cursor.key().startswith(prefix):
        root, _ = keys.unpack_pair(cursor.key().removeprefix(prefix))
        yield latest_execution(reader, root)
