"""The index from a job name to its current job: the newest job that took the name.

Level 1 keys a name by its hash, in the table `names`. A batch of names then dirties pages all over the table, which
makes commits slow. From level 2 on, a name is keyed by its text, in `sorted_names`, so similar names share pages. A
name has a row in at most one of the two tables, and moves to the second when a job takes it again.
"""

from collections.abc import Sequence

from raftsched.store import keys
from raftsched.store.environment import Reader
from raftsched.store.writer import Writer

# A namespace and a name in it.
Name = tuple[str, str]

# LMDB limits the length of keys, so a longer name is truncated to this size and followed by its hash.
_TEXT_BYTES = 96


def current_job(reader: Reader, namespace: str, name: str) -> bytes | None:
    """Returns the key of the newest job that took the name, whatever its state, or None."""
    (key,) = _sorted_keys([(namespace, name)])
    tables = reader.tables
    return reader.get(tables.sorted_names, key) or reader.get(tables.names, keys.job_name(namespace, name))


def has_any(writer: Writer, names: Sequence[Name]) -> bool:
    """Whether any of the names has a current job."""
    return bool(writer.get_many(writer.tables.sorted_names, _sorted_keys(names)) or _stored_digests(writer, names))


class NameWriter:
    """Writes the name index. state/earlier/ has a subclass for level 1."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer

    def put_many(self, names: Sequence[Name], packed_jobs: Sequence[bytes]) -> None:
        """Makes each job the current job of the corresponding name. The names must be distinct."""
        writer = self._writer
        if digests := _stored_digests(writer, names):
            writer.delete_many(writer.tables.names, digests)
        writer.put_many(writer.tables.sorted_names, _sorted_keys(names), packed_jobs)

    def put(self, namespace: str, name: str, packed_job: bytes) -> None:
        self.put_many([(namespace, name)], [packed_job])


def free(writer: Writer, namespace: str, name: str, packed_job: bytes) -> None:
    """Removes the job's name, unless another job has taken it since."""
    if current_job(writer, namespace, name) == packed_job:
        (key,) = _sorted_keys([(namespace, name)])
        if not writer.delete(writer.tables.sorted_names, key):
            writer.delete(writer.tables.names, keys.job_name(namespace, name))


def _sorted_keys(names: Sequence[Name]) -> list[bytes]:
    texts = map(str.encode, map("\0".join, names))
    return [text if len(text) <= _TEXT_BYTES else text[:_TEXT_BYTES] + keys.digest_key([text]) for text in texts]


def _stored_digests(writer: Writer, names: Sequence[Name]) -> list[bytes]:
    if not writer.has_rows(writer.tables.names):
        return []
    return [key for key, _ in writer.get_many(writer.tables.names, [keys.job_name(*name) for name in names])]
