"""The index from a job name to its current job: the last job that took the name.

A name is keyed by its text, in `sorted_names`, so similar names share pages. Rows that earlier releases wrote may key
it by its hash instead, in the table `names`. A name has a row in at most one of the two tables, and moves to
`sorted_names` when a job takes it again.
"""

from collections.abc import Iterator, Sequence
from itertools import compress
from operator import eq

from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import Reader, Reads
from raftsched.store.jobs import job_table
from raftsched.store.writer import Writer

# A namespace and a name in it.
Name = tuple[str, str]

# LMDB limits the length of keys, so a longer name is truncated to this size and followed by its hash.
TEXT_BYTES = 96


def current_job(reader: Reader, namespace: str, name: str) -> bytes | None:
    """Returns the key of the last job that took the name, whatever its state, or None."""
    (key,) = _sorted_keys([(namespace, name)])
    tables = reader.tables
    return reader.get(tables.sorted_names, key) or reader.get(tables.names, keys.job_name(namespace, name))


def current_jobs(reads: Reads, names: Sequence[Name]) -> list[bytes | None]:
    """Like `current_job`, for each of the names."""
    if reads.entries(reads.tables.names):
        return [current_job(reads, *name) for name in names]
    wanted = _sorted_keys(names)
    return [*map(dict(reads.get_many(reads.tables.sorted_names, wanted)).get, wanted)]


def scan(reads: Reads, namespace: str, prefix: str, after: bytes = b"") -> Iterator[tuple[bytes, str, bytes]]:
    """Yields (position, name, job) for the names that may have this prefix, beyond the position `after`.

    The order is that of the names' first bytes. If the prefix is longer than those, the caller must compare it again.
    Names under their hashes are not found.
    """
    cursor, start = reads.cursor(reads.tables.sorted_names), f"{namespace}\0{prefix}".encode()[:TEXT_BYTES]
    for key in keys_with_prefix(cursor, start, max(start, after + b"\0")):
        yield key, _name_at(reads, key, packed_job := cursor.value()), packed_job


def every_name(reads: Reads) -> Iterator[tuple[str, bytes]]:
    """Yields (name, job) for the names of all namespaces, except those under their hashes."""
    return ((_name_at(reads, key, job), job) for key, job in reads.cursor(reads.tables.sorted_names))


def is_truncated(key: bytes) -> bool:
    """Whether this key of `sorted_names` has only the beginning of its name."""
    return len(key) > TEXT_BYTES


def _name_at(reads: Reads, key: bytes, packed_job: bytes) -> str:
    if is_truncated(key):
        return rows.job_name(job_table.get_definition(reads, packed_job) or b"")
    return key.decode().partition("\0")[2]


def has_any(writer: Writer, names: Sequence[Name]) -> bool:
    """Whether any of the names has a current job."""
    return bool(writer.get_many(writer.tables.sorted_names, _sorted_keys(names)) or _stored_digests(writer, names))


def put_many(writer: Writer, names: Sequence[Name], packed_jobs: Sequence[bytes]) -> None:
    """Makes each job the current job of the corresponding name. The names must be distinct."""
    if digests := _stored_digests(writer, names):
        writer.delete_many(writer.tables.names, digests)
    writer.put_many(writer.tables.sorted_names, _sorted_keys(names), packed_jobs)


def put(writer: Writer, namespace: str, name: str, packed_job: bytes) -> None:
    put_many(writer, [(namespace, name)], [packed_job])


def free(writer: Writer, namespace: str, name: str, packed_job: bytes) -> None:
    """Removes the job's name, unless another job has taken it since."""
    if current_job(writer, namespace, name) == packed_job:
        (key,) = _sorted_keys([(namespace, name)])
        if not writer.delete(writer.tables.sorted_names, key):
            writer.delete(writer.tables.names, keys.job_name(namespace, name))


def free_many(writer: Writer, names: Sequence[Name], packed_jobs: Sequence[bytes]) -> None:
    """Like calling `free` for each name and its job, with the same digest."""
    if writer.has_rows(writer.tables.names):
        for name, packed_job in zip(names, packed_jobs, strict=True):
            free(writer, *name, packed_job)
    elif wanted := _sorted_keys(names):
        is_current = map(eq, writer.get_each(writer.tables.sorted_names, wanted), packed_jobs)
        writer.delete_each(writer.tables.sorted_names, [*compress(wanted, is_current)])


def _sorted_keys(names: Sequence[Name]) -> list[bytes]:
    texts = map(str.encode, map("\0".join, names))
    return [text if len(text) <= TEXT_BYTES else text[:TEXT_BYTES] + keys.digest_key([text]) for text in texts]


def _stored_digests(writer: Writer, names: Sequence[Name]) -> list[bytes]:
    if not writer.has_rows(writer.tables.names):
        return []
    return [key for key, _ in writer.get_many(writer.tables.names, [keys.job_name(*name) for name in names])]
