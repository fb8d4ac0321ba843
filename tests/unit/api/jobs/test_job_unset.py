"""An update resets a setting to its default if the mask names the setting and the job omits it."""

from datetime import timedelta
from typing import Any

import pytest
from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.client import CatchUpPolicy, OverlapPolicy, Retention, RetryPolicy
from raftsched.client.async_client import Client
from raftsched.v1 import job_pb2
from tests.unit.api.support import Api

MINUTE = timedelta(minutes=1)
# Each case has a setting, with the other settings that it requires.
SETTINGS: dict[str, dict[str, Any]] = {
    "payload": {"payload": b"x"},
    "content_type": {"payload": b"x", "content_type": "text/x"},
    "name": {"name": "n"},
    "queue": {"queue": "q"},
    "priority": {"priority": 3},
    "tenant": {"tenant": "t"},
    "labels": {"labels": {"a": "b"}},
    "retry": {"retry": RetryPolicy(max_attempts=7, max_elapsed=MINUTE)},
    "run_timeout": {"run_timeout": MINUTE},
    "fifo": {"fifo": True},
    "at_most_once": {"at_most_once": True},
    "at_most_once_grace": {"at_most_once": True, "at_most_once_grace": MINUTE},
    "jitter": {"jitter": MINUTE},
    "overlap": {"overlap": OverlapPolicy.ALLOW},
    "overlap_limit": {"overlap": OverlapPolicy.ALLOW, "overlap_limit": 3},
    "catch_up": {"catch_up": CatchUpPolicy.ALL},
    "catch_up_window": {"catch_up_window": MINUTE},
    "catch_up_limit": {"catch_up": CatchUpPolicy.ALL, "catch_up_limit": 5},
    "catch_up_interval": {"catch_up": CatchUpPolicy.ALL, "catch_up_interval": timedelta(seconds=2)},
    "max_runs": {"max_runs": 9},
    "start_deadline": {"start_deadline": MINUTE},
    "pause_after_failures": {"pause_after_failures": 4},
    "retention": {"retention": Retention(max_age=MINUTE, max_executions=5)},
}


@pytest.mark.parametrize("field", SETTINGS)
@pytest.mark.parametrize("by_client", [False, True])
async def test_an_unset_setting_returns_to_its_default(api: Api, field: str, by_client: bool) -> None:
    rest = {name: value for name, value in SETTINGS[field].items() if name != field}
    async with Client([api.address]) as client:
        expected = getattr(await client.create("h", every=2 * MINUTE, **rest), field)
        job = await client.create("h", every=2 * MINUTE, **SETTINGS[field])
        assert getattr(job, field) != expected
        if by_client:
            default = {"overlap": OverlapPolicy.UNSPECIFIED, "catch_up": CatchUpPolicy.UNSPECIFIED}.get(field)
            changed = await client.update(job.id, **{field: default})
        else:
            request = job_pb2.UpdateJobRequest(job=job_pb2.Job(id=job.id), update_mask=FieldMask(paths=[field]))
            await api.jobs.UpdateJob(request)
            changed = await client.get(job.id, linearizable=True)
        assert getattr(changed, field) == expected
        assert (await client.get(job.id, linearizable=True)).etag == changed.etag != job.etag
