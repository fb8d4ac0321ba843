"""Concurrent one-off creates share a command, and each gets what it would have got alone."""

import asyncio
import random
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftsched.api.core_gate import CoreGate
from raftsched.api.http.calls import CallContext
from raftsched.api.jobs.service import JobService
from raftsched.state.queries.audit import RecordFilter, list_records
from raftsched.v1 import job_pb2
from tests.unit.api.jobs.random_jobs import UNKNOWN_FIELD, any_job, job
from tests.unit.api.support import LocalCore


def any_request(rng: random.Random, number: int) -> job_pb2.CreateJobRequest:
    while (valid := any_job(rng)).WhichOneof("schedule") not in ("run_at", "delay"):
        pass
    unknown = job_pb2.Job.FromString(job().SerializeToString() + UNKNOWN_FIELD)
    chosen = rng.choice([valid] * 9 + [job(key=str(number)), job(priority=10), job(name=""), unknown])
    return job_pb2.CreateJobRequest(job=chosen, request_id=str(number) if number % 20 else "")


async def outcomes(path: Path, requests: list[job_pb2.CreateJobRequest]) -> tuple[list[Any], int]:
    """Sends each request twice. Returns the responses and the audit trail, and the number of commands."""
    with closing((core := LocalCore(path)).machine):
        service, found = JobService(CoreGate(core), lambda: core.now_ms), []
        contexts = [CallContext("test", [("raftsched-caller", str(at))], "") for at in range(len(requests))]
        for _ in range(2):
            found += await asyncio.gather(*map(service.CreateJob, requests, contexts), return_exceptions=True)
        records = list_records(core.machine.view(), RecordFilter(), limit=1_000).records
    shown = [(one.field, str(one)) if isinstance(one, Exception) else (one.job, one.existed) for one in found]
    return shown + [(one.action, one.caller, one.namespace, one.name, one.job_id) for one in records], core.submitted


@pytest.mark.parametrize("seed", range(3))
async def test_a_batch_has_the_responses_errors_and_audit_records_of_single_commands(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    requests = [any_request(rng, number) for number in range(60)]
    together, commands = await outcomes(tmp_path / "together", requests)
    with mock.patch.object(CoreGate, "may_refuse", return_value=True):
        alone, single_commands = await outcomes(tmp_path / "alone", requests)
    assert together == alone
    assert commands == 2 < single_commands
