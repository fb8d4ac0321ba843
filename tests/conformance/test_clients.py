"""The clients of all languages follow the rules of docs/worker-protocol.md. The tests use scripted fake nodes."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from grpc import StatusCode

from tests.cluster.processes import free_ports
from tests.conformance import builds
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.conformance.secured import SecuredCluster
from tests.unit.client.scripted_jobs import JobsNode, hang, refusal
from tests.waiting import DEADLINE_S

CREATE_WITH_LONG_TIMEOUT = ("create", "nightly", str(int(DEADLINE_S * 1000)))
MISSPELLED_IN_GO = {"job": 'Colour("red")', "client": 'Config{Colour: "red"}', "worker": 'Worker{Colour: "red"}'}


def unused_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


@rule("C1", "C2")
async def test_a_write_is_retried_on_all_nodes_with_one_request_id(sdk: list[str], language: str) -> None:
    async with JobsNode() as first, JobsNode() as second:
        second.jobs, second.script = first.jobs, first.script
        first.index = second.index = 40
        first.script += [
            refusal(StatusCode.UNAVAILABLE, "NO_QUORUM"),
            refusal(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED"),
            hang,
        ]
        if language != "python":
            first.script.append(refusal(StatusCode.FAILED_PRECONDITION, "LEADER_NOT_READY"))
        failures = len(first.script)
        assert await output([*sdk, *CREATE_WITH_LONG_TIMEOUT], [first.address, unused_address(), second.address]) == [
            "1 nightly"
        ]
        requests = first.requests + second.requests
        creates = [request for request in requests if request.DESCRIPTOR.name == "CreateJobRequest"]
        assert len(creates) > failures
        assert creates[0].request_id
        assert all(create == creates[0] for create in creates)
        assert first.requests
        assert second.requests
        assert all(request.read.min_index > 40 for request in requests if request not in creates)


@rule("C28")
@pytest.mark.parametrize("with_quorum", [0, 1])
async def test_a_read_is_stale_only_if_no_node_has_a_quorum(sdk: list[str], with_quorum: int) -> None:
    stale = []

    async def without_quorum(context: Any) -> None:
        if "raftsched-prefer-quorum" in dict(context.invocation_metadata()):
            await refusal(StatusCode.UNAVAILABLE, "NO_QUORUM")(context)
        stale.append(context)

    async with JobsNode() as first, JobsNode() as second, JobsNode() as third:
        nodes = first, second, third
        for node in nodes[with_quorum:]:
            node.script += [without_quorum] * 50
        assert await output([*sdk, "list"], [node.address for node in nodes]) == ["1", "2", "5", "6", "7", "8"]
        assert len(stale) == (0 if with_quorum else 4)


@rule("C3")
@pytest.mark.parametrize(
    ("code", "reason", "field"),
    [(StatusCode.INVALID_ARGUMENT, "INVALID_FIELD", "job.cron"), (StatusCode.RESOURCE_EXHAUSTED, "DISK_FULL", "")],
)
async def test_a_rejection_is_typed_and_not_retried(sdk: list[str], code: StatusCode, reason: str, field: str) -> None:
    async with JobsNode() as node:
        node.script.append(refusal(code, reason, field=field))
        assert await output([*sdk, *CREATE_WITH_LONG_TIMEOUT], [node.address]) == [f"error {reason} {field}".strip()]
        assert len(node.requests) == 1


@rule("C4")
async def test_a_timed_out_write_reports_whether_it_may_have_arrived(sdk: list[str], language: str) -> None:
    in_doubt = "DEADLINE_EXCEEDED" if language == "python" else "OUTCOME_UNKNOWN"
    assert await output([*sdk, "create", "nightly", "1500"], [unused_address()]) == ["error UNAVAILABLE"]
    async with JobsNode() as node:
        node.script.append(hang)
        assert await output([*sdk, "create", "nightly", "2500"], [node.address]) == [f"error {in_doubt}"]


@rule("C10")
@pytest.mark.parametrize(
    ("text", "token"),
    [
        ("# for the shop\nsecret\n", "secret"),
        ("\ufeff#shop\r\nsecret\r\n", "secret"),
        ("\ufeff# for the shop\n#secret", "#secret"),
    ],
    ids=["plain", "notepad", "token like a comment"],
)
async def test_the_token_and_the_caller_come_from_the_environment(
    sdk: list[str], tmp_path: Path, text: str, token: str
) -> None:
    seen = []

    async def note(context: Any) -> None:
        seen.append(dict(context.invocation_metadata()))

    (tmp_path / "token").write_bytes(text.encode())
    async with JobsNode() as node:
        node.script.append(note)
        variables = {"RAFTSCHED_TOKEN_FILE": str(tmp_path / "token"), "RAFTSCHED_CALLER": "Zoë"}
        assert await output(
            [*sdk, *CREATE_WITH_LONG_TIMEOUT], [node.address], http_proxy=f"http://{unused_address()}", **variables
        )
    assert (seen[0]["authorization"], seen[0]["raftsched-caller"]) == (f"Bearer {token}", "Zo%C3%AB")


@rule("C10")
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
async def test_a_token_file_must_be_utf_8(sdk: list[str], tmp_path: Path, encoding: str) -> None:
    (file := tmp_path / "token").write_bytes(("# für\nsecret" if encoding == "cp1252" else "secret").encode(encoding))
    variables = {"RAFTSCHED_TOKEN_FILE": str(file)}
    async with running([*sdk, *CREATE_WITH_LONG_TIMEOUT], [unused_address()], **variables) as program:
        assert await program.exit_code() == 1
        assert program.lines == ["error INVALID_FIELD RAFTSCHED_TOKEN_FILE"]
        assert f"{file} is not UTF-8 text; save as UTF-8" in program.log()


@rule("C11")
async def test_a_shell_job_sends_its_token_file_and_reloads_it_after_a_refusal(sdk: list[str], tmp_path: Path) -> None:
    file, seen = tmp_path / "token", []

    async def note(context: Any) -> None:
        seen.append(dict(context.invocation_metadata())["authorization"])

    async def revoke(context: Any) -> None:
        await note(context)
        file.write_text("new")
        await refusal(StatusCode.UNAUTHENTICATED, "UNAUTHENTICATED")(context)

    file.write_text("old")
    variables = {"RAFTSCHED_TOKEN_FILE": str(file), "RAFTSCHED_TOKEN": "17", "RAFTSCHED_EXECUTION_ID": "4"}
    async with JobsNode() as node:
        node.script += [revoke, note]
        assert await output([*sdk, *CREATE_WITH_LONG_TIMEOUT], [node.address], **variables) == ["1 nightly"]
    assert seen == ["Bearer old", "Bearer new"]


@rule("C12")
@pytest.mark.parametrize("variable", ["RAFTSCHED_NODES", "RAFTSCHED_TLS_AUTHORITY"])
async def test_the_error_names_an_invalid_variable(sdk: list[str], variable: str) -> None:
    assert await output([*sdk, *CREATE_WITH_LONG_TIMEOUT], [unused_address()], **{variable: "nothing"}) == [
        f"error INVALID_FIELD {variable}"
    ]


@rule("C12")
@pytest.mark.parametrize("variable", ["RAFTSCHED_TOKEN_FILE", "RAFTSCHED_TLS_KEY"])
async def test_a_secret_in_place_of_a_path_is_not_shown(sdk: list[str], variable: str, tmp_path: Path) -> None:
    secret, variables = "a-secret", {}
    if variable == "RAFTSCHED_TLS_KEY":
        cluster = SecuredCluster([], tmp_path / "certs")
        cluster.make_certificates()
        variables = cluster.tls()
        secret = (cluster.certs / "program.key").read_text()
    variables[variable] = secret
    async with running([*sdk, *CREATE_WITH_LONG_TIMEOUT], [unused_address()], **variables) as program:
        assert await program.exit_code() == 1
        assert program.lines == [f"error INVALID_FIELD {variable}"]
        assert variable in program.log()
        assert not [line for line in secret.splitlines() if line in program.log()]


@rule("C7")
async def test_a_list_continues_after_an_empty_page(sdk: list[str]) -> None:
    async with JobsNode() as node:
        assert await output([*sdk, "list"], [node.address]) == ["1", "2", "5", "6", "7", "8"]


@rule("C9")
@pytest.mark.parametrize("where", ["job", *(pytest.param(one, marks=pytest.mark.soak) for one in ("client", "worker"))])
async def test_an_unknown_option_is_refused_by_name(sdk: list[str], language: str, where: str, tmp_path: Path) -> None:
    if language == "go":
        assert "Colour" in await asyncio.to_thread(go_compiler_error, MISSPELLED_IN_GO[where], tmp_path)
        return
    async with JobsNode() as node, running([*sdk, "misspell", where], [node.address]) as program:
        assert await program.exit_code() == 1
        assert "colour" in program.log()
        assert not node.requests


def go_compiler_error(expression: str, directory: Path) -> str:
    source = directory / "misspelled.go"
    source.write_text(f'package misspelled\nimport "raftsched"\nvar _ = raftsched.{expression}\n')
    return builds.shell(f"! go build '{source}' 2>&1", builds.go_project())
