"""grpcio. tests/unit/api/test_event_loop.py shows that the node's patches have their effect."""

import re
import threading
import tomllib
from importlib.resources import files
from pathlib import Path
from unittest import mock

import grpc
import pytest
from click.testing import CliRunner
from grpc._cython import cygrpc
from packaging.requirements import Requirement

from raftsched.api import grpc_release
from raftsched.cli.main import main
from raftsched.cli.node import command as node_command
from raftsched.client.transport import greenlets, pem_files
from raftsched.common.installation import NotInstalled
from tests.unit.pages import ROOT


def test_the_server_allows_the_verified_releases_and_the_sdk_allows_later_ones() -> None:
    full, client = (
        tomllib.loads((directory / "pyproject.toml").read_text())["project"]
        for directory in (ROOT, ROOT / "clients" / "python")
    )
    for dependencies in (full["dependencies"], client["optional-dependencies"]["server"]):
        assert {one for one in dependencies if one.startswith("grpcio")} == set(grpc_release.REQUIREMENTS)
    (of_sdk,) = (Requirement(one) for one in client["dependencies"] if one.startswith("grpcio"))
    assert "1.999" in of_sdk.specifier


@pytest.mark.parametrize("version", ["1.66.2", "1.83.0", "1.86.0rc1", "1.86.99"])
def test_a_verified_release_is_accepted(version: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grpc, "__version__", version)
    grpc_release.require_verified()


def refusal_of_node(data: Path) -> str:
    """Starts a node that must stop before it touches its directory, and returns what it has printed."""
    with mock.patch.object(node_command, "configure_logging"), mock.patch.object(node_command, "_run"):
        result = CliRunner().invoke(main, ["node", "--id=1", f"--data={data}", "--listen=127.0.0.1:7101"])
    assert (result.exit_code, list(data.iterdir())) == (2, [])
    assert f"pip install '{grpc_release.REQUIREMENTS[0]}'" in result.stderr
    return result.stderr


@pytest.mark.parametrize("version", ["1.66.1", "1.999.0.dev0", "2.0.0"])
def test_a_node_refuses_any_other_release(version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grpc, "__version__", version)
    assert f"grpcio {version}" in refusal_of_node(tmp_path)


@pytest.mark.parametrize(
    "name",
    [
        "AioServer._server_main_loop",
        "AioServer._request_call",
        "AioServer._make_request_call_future",
        "PollerCompletionQueue._handle_events",
    ],
)
def test_a_node_refuses_a_release_without_a_name_that_it_patches(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, method = name.split(".")
    monkeypatch.setattr(cygrpc, owner, mock.Mock())
    delattr(getattr(cygrpc, owner), method)
    assert name in refusal_of_node(tmp_path)


async def test_the_poller_gets_its_thread_from_the_module_that_we_replace_under_gevent() -> None:
    """The unused channel keeps gRPC initialized."""
    async with grpc.aio.insecure_channel("unix:unused"):
        with mock.patch.object(cygrpc, "threading", mock.Mock(wraps=threading)) as replaced:
            replaced.Thread.side_effect = InterruptedError
            with pytest.raises(InterruptedError):
                cygrpc.PollerCompletionQueue()
    assert replaced.Thread.call_args.kwargs["target"].__name__ == "_poll_wrapper"


def test_gevent_is_refused_if_the_poller_cannot_get_a_native_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(cygrpc, "threading")
    with pytest.raises(NotInstalled, match=re.escape("has no threading: pip install 'grpcio==")):
        greenlets.give_grpc_a_native_thread()


async def test_no_call_begins_without_the_names_that_we_replace_in_a_forked_child() -> None:
    refuse = mock.Mock(side_effect=InterruptedError)
    refusing = mock.patch.multiple(cygrpc, SendInitialMetadataOperation=refuse, AioChannel=refuse)
    with grpc.insecure_channel("unix:unused") as channel, refusing:
        for method, request in (
            (channel.unary_unary, b""),
            (channel.unary_stream, b""),
            (channel.stream_unary, iter([b""])),
            (channel.stream_stream, iter([b""])),
        ):
            with pytest.raises(InterruptedError):
                method("/test/unused")(request)
        with pytest.raises(InterruptedError):
            grpc.aio.insecure_channel("unix:unused")


def test_tls_credentials_can_be_read() -> None:
    """They are `_pem_root_certificates`, `_private_key` and `_certificate_chain`, in `_credentials`."""
    given = b"roots", b"key", b"chain"
    assert pem_files._pems_of_grpc(grpc.ssl_channel_credentials(*given)) == given
    assert pem_files._pems_of_grpc(grpc.local_channel_credentials()) is None


def test_the_default_roots_are_in_a_file() -> None:
    assert b"BEGIN CERTIFICATE" in (files("grpc") / "_cython" / "_credentials" / "roots.pem").read_bytes()


async def test_a_channel_reads_the_credentials_and_takes_registered_methods() -> None:
    """The channel makes no call, and so never connects."""
    credentials = mock.Mock(grpc.ChannelCredentials)
    type(credentials)._credentials = read = mock.PropertyMock(return_value=grpc.ssl_channel_credentials()._credentials)
    async with grpc.aio.secure_channel("unix:unused", credentials) as channel:
        channel.unary_unary("/test/unused", _registered_method=True)
    assert read.called
