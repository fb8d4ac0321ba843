"""Lists the due index entry by entry."""

from raftsched.store.due import spans
from raftsched.store.environment import Reads


def due_entries(reader: Reads) -> list[tuple[bytes, bytes]]:
    """Returns the key and kind of every entry, in the stored order."""
    chunks = (spans.chunk_of(*row) for row in reader.cursor(reader.tables.due))
    return [(span.key_of(job), span.kind) for chunk in chunks for span in spans.each(chunk) for job in span.jobs]
