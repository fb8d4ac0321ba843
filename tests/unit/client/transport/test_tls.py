"""A program's TLS files are chosen by environment variables, and can be rotated while it runs."""

import asyncio
from pathlib import Path

import grpc
import pytest

from raftsched.api.credential_reload import grpc_credentials
from raftsched.api.server import ApiServer
from raftsched.cli.printing.exit_codes import failure_of
from raftsched.client import NO_TLS, Client, InvalidField, TlsFiles, Unavailable, Worker
from raftsched.client.transport import failover, pem_files, tls
from raftsched.node import config
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import Credentials
from raftsched.testing import LocalCluster
from tests.certificates import CLIENT, SERVER, Certs, Issued, variables_of
from tests.unit.api.support import LocalCore
from tests.waiting import eventually


async def test_a_client_picks_up_rotated_files_named_in_the_variables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(pem_files, "RELOAD_INTERVAL_S", 0)
    certs = Certs(tmp_path / "certs")
    own, renewed = certs.issue("before"), certs.issue("after")
    for name, value in variables_of(own).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("RAFTSCHED_TLS_AUTHORITY", "~/certs/authority.pem")
    credentials = Credentials(NodeConfig(1, tmp_path, "127.0.0.1:7100", {1: "127.0.0.1:7100"}, tls=certs.node()))
    core = LocalCore(tmp_path)
    server = ApiServer(core, listen="127.0.0.1:0", credentials=grpc_credentials(credentials))
    try:
        async with Client([f"127.0.0.1:{await server.start()}"]) as client:
            await client.put_alert_rule("first", "DEAD_LETTER")
            renewed.key.replace(own.key)
            await client.put_alert_rule("halfway", "DEAD_LETTER")
            renewed.certificate.replace(own.certificate)
            await client.put_alert_rule("last", "DEAD_LETTER")
            assert [one.caller.name async for one in client.audit()] == ["CN=after", "CN=before", "CN=before"]
    finally:
        await server.drain(0)
        core.machine.close()
    assert caplog.text.count("the earlier TLS files stay in use") == 1


CA_OF_ALL = Issued("intermediate", Issued("root"))


def written(directory: Path, name: str, own: Issued) -> config.TlsFiles:
    files = config.TlsFiles(directory / f"{name}.pem", directory / f"{name}.key", directory / "ca.pem")
    for path, content in ((files.certificate, own.pem), (files.key, own.key_pem), (files.authority, CA_OF_ALL.pem)):
        path.write_bytes(content)
    return files


@pytest.mark.parametrize(
    ("own", "problem"),
    [
        (Issued("me", CA_OF_ALL, [CLIENT], valid_s=(-900, -60)), "expired on 20"),
        (Issued("me", CA_OF_ALL, [SERVER]), "is not valid for client authentication"),
        (Issued("me", Issued("retired"), [CLIENT]), "has no valid chain to a CA in"),
    ],
)
async def test_a_caller_whose_own_certificate_is_refused_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, own: Issued, problem: str
) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    node, me = written(tmp_path, "node", Issued("node", CA_OF_ALL, [SERVER])), written(tmp_path, "me", own)
    credentials = Credentials(NodeConfig(1, tmp_path, "127.0.0.1:7100", {1: "127.0.0.1:7100"}, tls=node))
    core = LocalCore(tmp_path)
    server = ApiServer(core, listen="127.0.0.1:0", credentials=grpc_credentials(credentials))
    expected, files = f"your certificate {me.certificate} {problem}", TlsFiles(me.authority, me.certificate, me.key)
    try:
        app = Worker([f"127.0.0.1:{await server.start()}"], credentials=files)
        task = app.task(name="nothing")(lambda: None)
        with pytest.raises(Unavailable, match=expected):
            await task.asend()
        async with Client(app.addresses, credentials=files) as client:
            with pytest.raises(Unavailable, match=expected) as caught:
                await client.who_am_i()
        assert expected in failure_of(caught.value).message
        caplog.clear()
        serving = asyncio.create_task(app.serve())
        await eventually(lambda: expected in caplog.text, "the worker has logged the cause")
        serving.cancel()
        await asyncio.wait([serving])
    finally:
        await server.drain(0)
        core.machine.close()


async def test_a_caller_learns_that_the_nodes_certificate_lacks_the_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    node = written(tmp_path, "node", Issued("node", CA_OF_ALL, [SERVER], host="127.0.0.2"))
    credentials = Credentials(NodeConfig(1, tmp_path, "127.0.0.2:7100", {1: "127.0.0.2:7100"}, tls=node))
    core = LocalCore(tmp_path)
    server = ApiServer(core, listen="127.0.0.1:0", credentials=grpc_credentials(credentials))
    expected, files = "issue the certificate with this host too", TlsFiles(node.authority)
    try:
        app = Worker([f"127.0.0.1:{await server.start()}"], credentials=files)
        with pytest.raises(Unavailable, match=expected):
            await app.task(name="nothing")(lambda: None).asend()
        async with Client(app.addresses, credentials=files) as client:
            with pytest.raises(Unavailable, match=expected) as caught:
                await client.who_am_i()
        assert expected in failure_of(caught.value).advice
    finally:
        await server.drain(0)
        core.machine.close()


def test_an_expired_certificate_loads_but_never_replaces_a_valid_one(tmp_path: Path) -> None:
    valid, expired = Issued("me", CA_OF_ALL, [CLIENT]), Issued("me", CA_OF_ALL, [CLIENT], valid_s=(-900, -60))
    me = written(tmp_path, "me", expired)
    files = TlsFiles(me.authority, me.certificate, me.key)
    for credentials in (files, grpc.ssl_channel_credentials(CA_OF_ALL.pem, expired.key_pem, expired.pem)):
        assert "expired" in pem_files.certificate_problem(credentials, "")
    for own in (valid, expired):
        written(tmp_path, "me", own)
        files.reload()
        assert pem_files.certificate_problem(files, "") == ""


def test_a_tests_cluster_ignores_the_variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("RAFTSCHED_TLS_AUTHORITY", str(tmp_path / "missing.pem"))
    with LocalCluster() as cluster:
        assert cluster.client.create("echo").id == 1


# The suffix of the CA's variable, and the CA's files.
CA, CA_CERTIFICATE, CA_KEY = "AUTHORITY", "authority.pem", "authority.key"


@pytest.mark.parametrize(
    ("files", "field", "problem"),
    [
        ({"CERTIFICATE": "me.pem", "KEY": "me.key"}, CA, "must be set too"),
        ({CA: CA_CERTIFICATE, "KEY": "me.key"}, "CERTIFICATE", "must be set too"),
        ({CA: "none.pem"}, CA, "none.pem: No such file"),
        ({CA: "me.key"}, CA, "not a CA certificate"),
        ({CA: CA_CERTIFICATE, "CERTIFICATE": "me.pem", "KEY": CA_KEY}, "CERTIFICATE", "its unenc"),
    ],
)
def test_a_wrong_variable_is_named_unless_credentials_are_given(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], field: str, problem: str
) -> None:
    certs = Certs(tmp_path)
    certs.issue("me")
    for part, name in files.items():
        monkeypatch.setenv(f"RAFTSCHED_TLS_{part}", str(tmp_path / name))
    with pytest.raises(InvalidField, match=problem) as caught:
        Client()
    assert caught.value.field == f"RAFTSCHED_TLS_{field}"
    for given in (NO_TLS, TlsFiles(tmp_path / CA_CERTIFICATE)):
        assert tls.chosen_credentials(given) is given
