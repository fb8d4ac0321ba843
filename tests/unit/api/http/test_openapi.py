"""The OpenAPI document is complete and valid, and a running server conforms to it."""

import asyncio
import importlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched import v1
from raftsched.api.http.mapping.shapes import keys_of, shape_of
from raftsched.api.http.openapi.document import document
from raftsched.api.http.routes import EXCLUDED, ROUTES
from tests.unit.api.http.support import AT_ONCE, NIGHTLY, Http

FILES = [
    importlib.import_module(f"raftsched.v1.{path.stem}").DESCRIPTOR
    for path in Path(v1.__file__).parent.glob("*_pb2.py")
]
# The checks that assume that the schema expresses every rule are omitted. The schema cannot describe a valid cron
# expression, the server also accepts "3" for 3, and a cancelled job can still be read.
CHECKS = (
    "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,"
    "response_schema_conformance,unsupported_method,allow_header_conformance"
)
# A read with a future min_index correctly waits, and then returns 504.
SETTINGS = '[parameters]\nmin_index = "0"\n[checks.not_a_server_error]\nexpected-statuses = ["2xx", "4xx", "504"]\n'


def operations() -> Iterator[dict[str, Any]]:
    return (operation for path in document()["paths"].values() for operation in path.values())


def test_every_rpc_is_in_the_document_or_excluded_with_a_reason() -> None:
    rpcs = {
        f"{name.removesuffix('Service')}.{method.name}"
        for file in FILES
        for name, service in file.services_by_name.items()
        for method in service.methods
    }
    assert {operation["x-rpc"] for operation in operations() if "x-rpc" in operation} == rpcs - EXCLUDED.keys()
    assert EXCLUDED.keys() <= rpcs


def test_every_operation_has_its_own_name_and_a_description() -> None:
    names = [operation["operationId"] for operation in operations()]
    assert len(set(names)) == len(names)
    assert [operation["operationId"] for operation in operations() if not operation["description"]] == []


def test_a_field_is_hidden_only_by_a_field_that_means_the_same() -> None:
    hidden = {
        f"{name}.{key}"
        for file in FILES
        for name, message_type in file.message_types_by_name.items()
        for field in shape_of(message_type).flattened
        for key in keys_of(field.message_type).keys() & shape_of(message_type).members.keys()
    }
    assert hidden == {"UpdateJobRequest.etag", "ListExecutionsRequest.job_id", "ListDeadLettersRequest.namespace"}


def test_a_call_without_a_body_can_set_every_field() -> None:
    for route in ROUTES:
        if not route.has_body:
            in_url = route.keys_in_path | {name.partition(".")[0] for name in route.parameters}
            assert in_url == set(keys_of(route.method.input_type)), route


@pytest.mark.suite("long")
async def test_the_served_document_is_valid_openapi(http: Http) -> None:
    # The import takes a second, so it is kept out of the other tests.
    import schemathesis

    schemathesis.openapi.from_dict(await http.ok("GET /api/openapi.json")).validate()


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    "effort",
    [
        pytest.param(["--phases=examples,fuzzing", "--mode=positive", "--max-examples=2", "--seed=1"], id="short"),
        pytest.param(["--phases=coverage"], id="bounds", marks=pytest.mark.soak),
        pytest.param(["--phases=fuzzing", "--max-examples=25"], id="long", marks=pytest.mark.soak),
    ],
)
async def test_generated_requests_get_responses_that_fit_the_document(
    http: Http, tmp_path: Path, effort: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """This node has no Raft and delivers no alerts, so it never connects to a generated address."""
    monkeypatch.setattr("raftsched.api.core_gate.MAX_WAIT_S", 2.0)
    await http.ok("POST /api/workflows", {"nodes": [{"name": "a", "job": NIGHTLY}]})
    await http.ok("POST /api/jobs", AT_ONCE)
    http.core.fire()
    http.core.fail(http.core.lease(http.core.open_session()))
    (tmp_path / "schemathesis.toml").write_text(SETTINGS)
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{http.url}/api/openapi.json", f"--checks={CHECKS}"]
    # The stream of events never ends.
    command += ["--exclude-path=/api/events", "--suppress-health-check=all", "--warnings=off", "--no-shrink"]
    command += ["--request-timeout=60", *effort]
    done = await asyncio.to_thread(subprocess.run, command, cwd=tmp_path, capture_output=True, text=True, timeout=1800)
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"Tested: {len([*operations()]) - 2}" in done.stdout
