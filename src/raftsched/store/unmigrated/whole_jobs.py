"""Writes each job as one whole row, as levels 1 to 3 do. The module is a JobWriter (store/jobs/job_table.py)."""

from collections.abc import Sequence

from raftsched.store.writer import Writer


def append(writer: Writer, packed_jobs: Sequence[bytes], job_rows: Sequence[bytes]) -> None:
    writer.put_many(writer.tables.jobs, packed_jobs, job_rows, append=True)


def put_heads(writer: Writer, packed_jobs: Sequence[bytes], job_rows: Sequence[bytes]) -> None:
    writer.put_many(writer.tables.jobs, packed_jobs, job_rows)
