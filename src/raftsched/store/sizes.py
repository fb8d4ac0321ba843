"""Measures the parts of the state. LMDB's page counts differ between nodes, so no command may decide by them."""

from raftsched.model.growth import Part
from raftsched.store.environment import Table, View


def table_bytes(view: View, *tables: Table) -> int:
    found = map(view.txn.stat, tables)
    return sum(one["psize"] * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]) for one in found)


def part_bytes(view: View) -> dict[Part, int]:
    """Returns the size of each part, in order. Events, statistics and tombstones are bounded, and in none."""
    tables = view.tables
    others = {
        Part.REQUEST_IDS: table_bytes(view, tables.idempotency, tables.generated_ids),
        Part.DEDUP_KEYS: table_bytes(view, tables.dedup, tables.key_values, tables.key_sets),
        Part.AUDIT: table_bytes(view, tables.audit, tables.audit_creates, tables.audit_links),
    }
    bounded = table_bytes(view, tables.feed, tables.queue_history, tables.handler_history, tables.tombstones)
    rest = view.used_bytes - sum(others.values()) - bounded
    return {Part.JOBS: rest} | others
