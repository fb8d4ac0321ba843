"""The stored form of job keys. state/rules/job_keys/ has their rules.

    job_keys: digest of (namespace, handler, key), 19 bytes -> its one or two unfinished jobs u64, in running order
    extras, EXTRA_KEY: that digest | sends u64 | sent_ms u64 | the key utf-8

The first row is deleted when its last job ends. The second is deleted with its job.
"""

import struct
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from raftsched.store import id_columns, keys
from raftsched.store.environment import Reader, Reads

_HASH_BYTES, _TAIL_BYTES = 16, 3
DIGEST_BYTES = _HASH_BYTES + _TAIL_BYTES
_HEAD = struct.Struct(f">{DIGEST_BYTES}sQQ")


class KeyOfJob(NamedTuple):
    digest: bytes = b""
    # The number of creates that the job stands for.
    sends: int = 0
    # When the job got its present values from a create.
    sent_ms: int = 0
    text: str = ""


@lru_cache(maxsize=1_024)
def scope(namespace: str, handler: str) -> bytes:
    """Returns the part of a digest's input that all keys of one handler share."""
    return keys.digest_key((namespace.encode(), handler.encode()))


def digest(of_scope: bytes, text: str) -> bytes:
    """Hashes all but the key's last bytes, and appends those. The padding of a short key is no valid UTF-8.

    So keys that end in consecutive numbers share pages. With a plain hash, a commit would write one page for each key.
    """
    key = text.encode().ljust(_TAIL_BYTES, b"\xff")
    return _hashed(of_scope + key[:-_TAIL_BYTES]) + key[-_TAIL_BYTES:]


@lru_cache(maxsize=64)
def _hashed(prefix: bytes) -> bytes:
    return blake2b(prefix, digest_size=_HASH_BYTES).digest()


def pack(key_digest: bytes, sends: int, sent_ms: int, text: str) -> bytes:
    return _HEAD.pack(key_digest, sends, sent_ms) + text.encode()


def of_job(reader: Reader, packed_job: bytes) -> KeyOfJob:
    """Returns the job's key; an empty one if it has none."""
    value = reader.get(reader.tables.extras, keys.extra(packed_job, keys.EXTRA_KEY))
    if value is None:
        return KeyOfJob()
    key_digest, sends, sent_ms = _HEAD.unpack_from(value)
    return KeyOfJob(key_digest, sends, sent_ms, value[_HEAD.size :].decode())


def digests_of(reads: Reads, packed_jobs: Iterable[bytes]) -> list[bytes]:
    """Returns the key's digest for each of the jobs that has a key."""
    found = reads.get_many(reads.tables.extras, [keys.extra(packed_job, keys.EXTRA_KEY) for packed_job in packed_jobs])
    return [value[:DIGEST_BYTES] for _, value in found]


def texts_of(reads: Reads, packed_jobs: Iterable[bytes]) -> list[tuple[bytes, str]]:
    """Returns (packed job, job key) for each of the jobs that has a key."""
    suffix = keys.extra(b"", keys.EXTRA_KEY)
    found = reads.get_many(reads.tables.extras, [packed_job + suffix for packed_job in packed_jobs])
    return [(key[: keys.ID_BYTES], value[_HEAD.size :].decode()) for key, value in found]


def unfinished_jobs(reader: Reader, namespace: str, handler: str, text: str) -> list[int]:
    """Returns the key's jobs, in running order."""
    jobs = reader.get(reader.tables.job_keys, digest(scope(namespace, handler), text))
    return [*id_columns.unpack_ids(jobs or b"")]
