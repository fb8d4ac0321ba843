"""Clients, workers and the command line use the same default node addresses."""

import pytest

from raftsched.cli.connection import Connection
from raftsched.cli.main import main
from raftsched.client import Client, InvalidField, SyncClient, Worker

DEV = ("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (None, DEV),
        ("", DEV),
        ("a:1 b:2", ("a:1", "b:2")),
        ("a:1,b:2", ("a:1", "b:2")),
        (" a:1, [::1]:2,\n\tc:3,", ("a:1", "[::1]:2", "c:3")),
    ],
)
def test_nodes_come_from_the_environment(monkeypatch, text, expected):
    monkeypatch.delenv("RAFTSCHED_NODES", raising=False)
    if text is not None:
        monkeypatch.setenv("RAFTSCHED_NODES", text)
    command = Connection(main.make_context("raftsched", ["job"]).params["nodes"])
    with SyncClient() as client:
        assert client.addresses == Client().addresses == Worker().addresses == command.addresses == expected


@pytest.mark.parametrize("kind", [Client, SyncClient, Worker])
@pytest.mark.parametrize("text", ["a", "a:1,b", "a:1;b:2", '"a:1 b:2"'])
def test_a_malformed_variable_is_named_unless_addresses_are_given(monkeypatch, kind, text):
    monkeypatch.setenv("RAFTSCHED_NODES", text)
    with pytest.raises(InvalidField, match="spaces or commas") as raised:
        kind()
    assert raised.value.field == "RAFTSCHED_NODES"
    assert kind(["c:3"]).addresses == ("c:3",)
