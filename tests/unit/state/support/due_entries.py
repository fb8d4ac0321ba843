"""Lists the due index entry by entry."""

from raftsched.store.due import ranges
from raftsched.store.environment import Reads


def due_entries(reader: Reads) -> list[tuple[bytes, bytes]]:
    """Returns the key and kind of every entry, in the stored order."""
    chunks = (ranges.chunk_of(*row) for row in reader.cursor(reader.tables.due))
    return [
        (due_range.key_of(job), due_range.entry_type)
        for chunk in chunks
        for due_range in ranges.each(chunk)
        for job in due_range.jobs
    ]
