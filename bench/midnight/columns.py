"""Builds the commands that create jobs with the default traits from NumPy columns, without a request for each job.

The API's own code converts each distinct profile and schedule once. A test compares the stored jobs with those that
requests create.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from bench.midnight.load import FAILING_SHARE, HANDLERS, TENANTS, settings_of
from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.client import JobSpec
from raftsched.client.messages.batches import Batcher
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import BATCH_MAX_JOBS

Ints = NDArray[np.int64]
Flags = NDArray[np.bool_]

# Recurring jobs have the same profile with any schedule, and an interval is the quickest to convert.
_ANY_INTERVAL = {"every": timedelta(hours=1)}
# By whether the job fails once.
_PAYLOADS = (b'{"customer":%d,"fails":false}', b'{"customer":%d,"fails":true}')


class Columns(NamedTuple):
    """A batch of jobs. The first four fields are the arguments of `settings_of`."""

    numbers: Ints
    handlers: Ints
    tenants: Ints
    fails: Flags
    # Positions in the schedules of `Templates`.
    schedules: Ints
    # The first tick of a job with an interval, and 0 for a cron job.
    starts_ms: Ints


def batches(rng: np.random.Generator, count: int, chosen: int) -> Iterator[tuple[Ints, Flags]]:
    """Yields the numbers of `count` jobs in batches, and which of them are among `chosen` random ones."""
    for first in range(0, count, BATCH_MAX_JOBS):
        numbers = np.arange(first, end := min(first + BATCH_MAX_JOBS, count))
        yield numbers, rng.permutation(len(numbers)) < chosen * end // count - chosen * first // count


def draw(rng: np.random.Generator, numbers: Ints, schedules: Ints, starts_ms: Ints | None = None) -> Columns:
    """Chooses the jobs' settings, with the distributions of `Load.jobs`."""
    count = len(numbers)
    handlers, tenants = rng.integers(HANDLERS, size=count), (TENANTS ** rng.random(count)).astype(np.int64)
    starts_ms = np.zeros_like(numbers) if starts_ms is None else starts_ms
    return Columns(numbers, handlers, tenants, rng.random(count) < FAILING_SHARE, schedules, starts_ms)


class Templates:
    """The converted parts of recurring jobs. Each of `schedules` has the arguments of a JobSpec."""

    def __init__(self, schedules: Sequence[Mapping[str, Any]], now_ms: int) -> None:
        self._now_ms = now_ms
        self._schedules = [self._convert(0, 1, schedule).schedules[0] for schedule in schedules]
        self._teams = np.array([settings_of(0, one, 1, False)["labels"]["team"] for one in range(HANDLERS)], object)
        # By `handler * TENANTS + tenant`. A profile is converted when a job first needs it.
        self._profiles = np.full(HANDLERS * TENANTS, b"", object)

    def command(self, jobs: Columns) -> command_pb2.Command:
        kinds, profiles = np.unique(jobs.handlers * TENANTS + jobs.tenants, return_inverse=True)
        used, schedules = np.unique(jobs.schedules, return_inverse=True)
        for kind in kinds[self._profiles[kinds] == b""].tolist():
            self._profiles[kind] = self._convert(*divmod(kind, TENANTS), _ANY_INTERVAL).profiles[0]
        numbers, command = jobs.numbers.tolist(), command_pb2.Command()
        create, packed = command.create_jobs, command.create_jobs.packed
        create.profiles.extend(self._profiles[kinds].tolist())
        create.schedules.extend(self._schedules[at] for at in used.tolist())
        packed.profiles.extend(profiles.tolist())
        packed.schedules.extend((schedules + 1).tolist())
        packed.due_ms.extend(jobs.starts_ms.tolist())
        packed.names.extend([f"customer-{number}" for number in numbers])
        packed.payloads.extend(
            [_PAYLOADS[fails] % one for one, fails in zip(numbers, jobs.fails.tolist(), strict=True)]
        )
        packed.labels.add(key="team", jobs=range(len(numbers)), values=self._teams[jobs.handlers].tolist())
        return command

    def _convert(self, handler: int, tenant: int, schedule: Mapping[str, Any]) -> command_pb2.CreateJobs:
        batcher = Batcher("default")
        batcher.add(JobSpec(**schedule, **settings_of(0, handler, tenant, False)))
        return convert_request(batcher.batch, self._now_ms, no_calendar).create_jobs
