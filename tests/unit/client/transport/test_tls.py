"""A program's TLS files are chosen by environment variables, and can be rotated while it runs."""

from pathlib import Path

import pytest

from raftsched.api.credential_reload import grpc_credentials
from raftsched.api.server import ApiServer
from raftsched.client import NO_TLS, Client, InvalidField, TlsFiles
from raftsched.client.transport import pem_files, tls
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import Credentials
from raftsched.testing import LocalCluster
from tests.certificates import Certs, variables_of
from tests.unit.api.support import LocalCore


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


def test_a_tests_cluster_ignores_the_variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("RAFTSCHED_TLS_AUTHORITY", str(tmp_path / "missing.pem"))
    with LocalCluster() as cluster:
        assert cluster.client.create("echo").id == 1


# The suffix of the CA's variable, and the CA's files.
CA, CA_CERTIFICATE, CA_KEY = "AUTHORITY", "authority.pem", "authority.key"  # released name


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
