"""Webhook signing secrets that are stored in files on the nodes."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from raftsched.api.alerts.sender import Sender
from raftsched.api.alerts.signing_keys import signing_key
from raftsched.api.server import ApiServer
from raftsched.cli.node.settings import combine, node_config, read_settings_file
from raftsched.client import Client, new_webhook_secret
from raftsched.model.errors import InvalidField
from raftsched.node.alerts.settings import AlertSettings
from raftsched.state.queries.alerts import get_channel
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery
from tests.unit.api.support import LocalCore
from tests.webhook_receiver import Receiver


@pytest.fixture
def settings(tmp_path: Path, receiver: Receiver) -> AlertSettings:
    directory = tmp_path / "secrets"
    directory.mkdir()
    (directory / "ops.secret").write_text(f"{receiver.secret}\n")
    return AlertSettings((receiver.origin,), secrets_dir=directory)


@asynccontextmanager
async def served(core: LocalCore, settings: AlertSettings) -> AsyncIterator[Client]:
    server = ApiServer(core, listen="127.0.0.1:0", alerts=settings)
    try:
        async with Client([f"127.0.0.1:{await server.start()}"]) as client:
            yield client
    finally:
        await server.drain(0)


async def test_the_file_signs_each_message_and_stays_out_of_the_state(
    core: LocalCore, settings: AlertSettings, receiver: Receiver, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    async with served(core, settings) as client:
        await client.put_alert_channel("ops", url=receiver.url, secret_file="ops.secret")
        (listed,) = [one async for one in client.alert_channels()]
    assert listed.secret_file == "ops.secret"
    with core.store.read() as view:
        channel = get_channel(view, "ops")
    assert channel == AlertChannel(name="ops", url=receiver.url, secret_file="ops.secret")
    sender, file = Sender(settings, "test"), settings.secrets_dir / "ops.secret"
    for message_id in ("first", "second"):
        await sender.send(channel, AlertDelivery(message_id=message_id, type="test"))
        receiver.secret = new_webhook_secret()
        file.write_text(receiver.secret)
    assert list(receiver.accepted) == ["first", "second"]
    file.unlink()
    assert "names no file" in (await sender.send(channel, AlertDelivery(message_id="third"))).error
    assert "whsec_" not in caplog.text


@pytest.mark.parametrize(
    "name",
    [
        "../outside",
        "{directory}/../outside",
        "{directory}/ops.secret",
        "..",
        "ops.secret\n",
        "sub",
        "other",
        "{secret}",
    ],
)
def test_a_caller_can_name_only_a_webhooks_secret_in_the_directory(settings: AlertSettings, name: str) -> None:
    directory, secret = settings.secrets_dir, "whsec_" + "s3cr" * 8
    (directory.parent / "outside").write_text(secret)
    (directory / "other").write_text(secret.removeprefix("whsec_"))
    (directory / "sub").mkdir()
    with pytest.raises(InvalidField) as caught:
        signing_key(AlertChannel(secret_file=name.format(directory=directory, secret=secret)), settings)
    assert caught.value.field == "channel.secret_file"
    assert "s3cr" not in str(caught.value)


def test_a_file_must_be_utf_8(settings: AlertSettings) -> None:
    (settings.secrets_dir / "ops.secret").write_text(new_webhook_secret(), encoding="utf-16")
    with pytest.raises(InvalidField, match=r"ops\.secret, which is not UTF-8 text; save as UTF-8"):
        signing_key(AlertChannel(secret_file="ops.secret"), settings)


def test_a_file_needs_the_directory_and_excludes_a_secret(settings: AlertSettings) -> None:
    with pytest.raises(InvalidField, match="needs secrets_dir"):
        signing_key(AlertChannel(secret_file="ops.secret"), AlertSettings())
    with pytest.raises(InvalidField, match="exclude each other"):
        signing_key(AlertChannel(secret_file="ops.secret", secret=new_webhook_secret()), settings)


def test_the_directory_comes_from_the_file_or_the_option(tmp_path: Path, settings: AlertSettings) -> None:
    file = tmp_path / "node.toml"
    file.write_text('node_id = 1\ndata_dir = "d"\nlisten = "127.0.0.1:7100"\n[alerts]\nsecrets_dir = "secrets"')
    for option, expected in ((None, settings.secrets_dir), (tmp_path, tmp_path)):
        config = node_config(combine({"alert_secrets_dir": option}, read_settings_file(file)))
        assert config.alerts.secrets_dir == expected
