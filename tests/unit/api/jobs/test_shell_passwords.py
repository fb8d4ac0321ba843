"""No call stores a shell command's payload that seems to hold a password."""

import json
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.jobs import convert
from raftsched.client import JobSpec, Node
from raftsched.client.errors import InvalidField
from raftsched.inputs.shell_payloads import refuse_passwords
from raftsched.model import errors
from raftsched.outbox.table import check_payload
from tests.unit.api.harness import Harness
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import running_api

DAY = timedelta(days=1)
SAFE = {"command": "pg_dump postgres://ann:$PW@db/shop", "env": {"PGPORT": 5432}}
LEAKS = [
    {"command": "pg_dump postgres://ann:hunter2@db/shop"},
    {"command": "pg_dump shop", "env": {"PGPASSWORD": "hunter2"}},
    {"command": "pg_dump shop", "env": {"PGPASSWORD": 271828}},
    {"command": "sh", "stdin": "restic --password hunter2", "usr": "misspelled"},
]


@pytest.mark.parametrize("payload", LEAKS)
async def test_every_call_refuses_a_password(harness: Harness, payload: dict[str, Any]) -> None:
    client, leak = harness.client, JobSpec("shell.run", payload=payload, name="leak")
    stored = await harness.create("shell.run", payload=SAFE, every=DAY)
    other = await harness.create("other", payload=payload, every=DAY)
    for field, call in (
        ("payload", partial(client.create, "shell.run", payload=payload)),
        ("payload", partial(client.create_spec, leak)),
        ("[1].payload", partial(client.create_many, [JobSpec("other", payload=payload), leak])),
        ("payload", partial(client.create_workflow, [Node("step", replace(leak, name=None))])),
        ("payload", partial(client.ensure_job, replace(leak, every=DAY))),
        ("payload", partial(client.update, stored, payload=payload)),
        ("payload", partial(client.update, other, handler="shell.run")),
        ("payload", partial(client.trigger, stored, payload=payload)),
    ):
        with pytest.raises(InvalidField, match=r"seems to hold a password.*USER\.env") as refusal:
            await call()
        assert refusal.value.field.endswith(field)
        assert "hunter2" not in str(refusal.value)
    with pytest.raises(InvalidField, match="seems to hold a password"):
        check_payload(leak)
    await client.trigger(other, payload=payload)
    assert {job.id async for job in client.list(linearizable=True)} == {stored, other}


async def test_rest_refuses_a_password(tmp_path: Path) -> None:
    async with running_api(tmp_path) as api, serving_http(api) as http:
        job = {"handler": "shell.run", "delay": "60s"}
        await http.ok("POST /api/jobs", job | {"payload": SAFE})
        assert (await http.send("POST /api/jobs", job | {"payload": LEAKS[0]})).status == 400


async def test_a_stored_password_leaves_the_other_fields_updatable(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, spec = harness.client, JobSpec("shell.run", payload=LEAKS[0], name="old", every=DAY)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(convert, "refuse_passwords", lambda _: None)
        await client.ensure_job(spec)
    await client.ensure_job(replace(spec, every=2 * DAY, end=harness.now + 9 * DAY))
    assert (await client.update("old", queue="db1", payload=LEAKS[0])).queue == "db1"
    await client.trigger("old")
    assert json.loads((await client.update("old", payload=SAFE)).payload) == SAFE


@pytest.mark.parametrize("payload", [b"", b"\xff", b"[" * 100_000, b"[]", b'{"command": null, "env": [1]}'], ids=len)
async def test_a_payload_of_another_format_is_stored(harness: Harness, payload: bytes) -> None:
    job = await harness.create("shell.run", payload=payload)
    assert (await harness.client.get(job)).payload == payload


def test_a_long_input_hides_no_variable() -> None:
    with pytest.raises(errors.InvalidField, match="in PGPASSWORD"):
        refuse_passwords(json.dumps({"stdin": "mysql " * 600_000, **LEAKS[1]}).encode())
