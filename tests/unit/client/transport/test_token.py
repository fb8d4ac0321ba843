"""A program takes its token from an argument, a variable or a file."""

import math
from pathlib import Path
from typing import Any

import pytest
from grpc import StatusCode

from raftsched.client import InvalidField, Worker
from raftsched.client.transport import token
from raftsched.client.transport.token import TokenSource
from tests.unit.client.scripted_cluster import ScriptedCluster, ScriptedNode, serving
from tests.unit.client.scripted_jobs import refusal


def sent(source: TokenSource) -> str:
    return dict(source.metadata()).get("authorization", "")


def test_the_argument_overrides_the_variable_which_overrides_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_TOKEN", "of-variable\n")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", "missing")
    assert [sent(TokenSource(given)) for given in ("given", None, "")] == ["Bearer given", "Bearer of-variable", ""]


def test_the_file_may_be_replaced_while_the_program_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "token"
    file.write_bytes(b"\xef\xbb\xbf# the shop's\r\nfirst\r\n")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))
    monkeypatch.setattr(token, "_READ_EVERY_S", 0)
    source = TokenSource()
    file.write_text("")
    assert [sent(source), sent(source)] == ["Bearer first"] * 2
    assert caplog.text.count("the earlier token stays in use: RAFTSCHED_TOKEN_FILE") == 1
    file.write_text("second")
    assert sent(source) == "Bearer second"


@pytest.mark.parametrize("variable", ["RAFTSCHED_TOKEN", "RAFTSCHED_TOKEN_FILE"])
def test_an_error_names_the_variable_and_never_its_value(variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(variable, "a secret")
    with pytest.raises(InvalidField) as caught:
        TokenSource()
    assert caught.value.field == variable
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(("content", "warnings"), [("same", 0), ("other", 1), (None, 1)])
def test_an_overridden_file_gets_one_warning(
    content: str | None,
    warnings: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    if content:
        (tmp_path / "token").write_text(content)
    monkeypatch.setenv("RAFTSCHED_TOKEN", "same")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(tmp_path / "token"))
    assert [sent(TokenSource()) for _ in range(2)] == ["Bearer same"] * 2
    assert caplog.text.count("RAFTSCHED_TOKEN_FILE is ignored") == warnings


def test_a_shell_jobs_fencing_token_is_not_an_access_token(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_TOKEN", "17")
    assert sent(TokenSource()) == "Bearer 17"
    monkeypatch.setenv("RAFTSCHED_EXECUTION_ID", "4")
    assert TokenSource().metadata() == (), "a token would take precedence over the command's certificate"
    (tmp_path / "token").write_text("of-file")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(tmp_path / "token"))
    assert sent(TokenSource()) == "Bearer of-file"
    monkeypatch.setenv("RAFTSCHED_ACCESS_TOKEN", "of-payload")
    assert sent(TokenSource()) == "Bearer of-payload"
    monkeypatch.setenv("RAFTSCHED_TOKEN", "of-command")
    assert sent(TokenSource()) == "Bearer of-command"


async def test_a_starting_worker_survives_the_rotation_of_its_token(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, connect = tmp_path / "token", ScriptedNode.Connect

    async def revoke_old_token(node: ScriptedNode, requests: Any, context: Any) -> None:
        if dict(context.invocation_metadata())["authorization"] != "Bearer new":
            file.write_text("new")
            await refusal(StatusCode.UNAUTHENTICATED, "UNAUTHENTICATED")(context)
        await connect(node, requests, context)

    file.write_text("old")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))
    monkeypatch.setattr(token, "_READ_EVERY_S", math.inf)
    monkeypatch.setattr(ScriptedNode, "Connect", revoke_old_token)
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)
        worker.handler("h")(lambda _context, _payload: None)
        async with serving(worker):
            (entry,) = cluster.add("h")
            await cluster.until(lambda: entry.state == "SUCCEEDED")
