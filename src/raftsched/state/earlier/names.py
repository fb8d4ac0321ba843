"""Writes the index of job names as cluster level 1 does, where the key is a hash of the namespace and name."""

from collections.abc import Sequence

from raftsched.store import keys
from raftsched.store.jobs.names import Name, NameWriter


class NameWriterOfLevel1(NameWriter):
    def put_many(self, names: Sequence[Name], packed_jobs: Sequence[bytes]) -> None:
        self._writer.put_many(self._writer.tables.names, [keys.job_name(*name) for name in names], packed_jobs)

    def put(self, namespace: str, name: str, packed_job: bytes) -> None:
        self._writer.put(self._writer.tables.names, keys.job_name(namespace, name), packed_job)
