"""The status says who may call each node's ports, and gives the next step towards a protected cluster."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.cluster.protection import assess, warnings_of
from raftsched.client import PortCallers, Protection
from raftsched.client.messages.decoding import from_message
from raftsched.dispatch.cluster_view import PeerView
from raftsched.node.http_settings import HttpSettings
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, ACCESS_MODE_OBSERVE, ACCESS_MODE_OPEN
from tests.unit.api.cluster.members import ENFORCES, MUTUAL_TLS, OPTIONAL_SECRET, SECRET, TLS, member


def protection(*nodes: PeerView, mode: int = ACCESS_MODE_OPEN, has_admin: bool = True) -> Protection:
    return from_message(Protection, assess(nodes, mode, has_admin=has_admin))


def test_each_step_from_an_open_cluster_to_a_protected_one_names_the_next_command() -> None:
    with_secret = member(1, SECRET), member(2, SECRET)
    steps = [
        (protection(member(1), member(2)), "raftsched certs secret"),
        (protection(member(1, OPTIONAL_SECRET), member(2)), "--cluster-secret-file"),
        (protection(member(1, OPTIONAL_SECRET), member(2, OPTIONAL_SECRET)), "/^none/d"),
        (protection(*with_secret, has_admin=False), "token create --role admin"),
        (protection(*with_secret), "auth observe"),
        (protection(*with_secret, mode=ACCESS_MODE_OBSERVE), "auth enforce"),
        (protection(*with_secret, mode=ACCESS_MODE_ENFORCE), "certs issue node-2 --host 10.0.0.2"),
        (protection(member(1, SECRET, tls=TLS), member(2, SECRET), mode=ACCESS_MODE_ENFORCE), "certs/node-2.pem"),
    ]
    for found, command in steps:
        assert (found.state, found.gaps[0].warning, command in found.gaps[0].command) == ("UNPROTECTED", True, True)
    done = protection(member(1, SECRET, tls=TLS), member(2, SECRET, tls=TLS), mode=ACCESS_MODE_ENFORCE)
    assert (done.state, done.gaps) == ("PROTECTED", ())


def test_advice_that_is_followed_twice_keeps_the_first_credentials(tmp_path: Path) -> None:
    for gap in protection(member(1), has_admin=False).gaps[:2]:
        for output in ("first", "second"):
            script = f"raftsched() {{ echo {output}; }}; {gap.command}"
            done = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, check=False)
            assert (done.returncode == 0) == (output == "first")
    files = {file.name: file.read_text() for file in tmp_path.iterdir()}
    assert files == {"cluster.secret": "first\nnone\n", "admin.token": "first\n"}


def test_nodes_without_a_common_secret_are_named_before_the_advice_to_require_it() -> None:
    old, both, new = (replace(OPTIONAL_SECRET, secret_ids=ids) for ids in [(b"a",), (b"a", b"b"), (b"b",)])
    assert protection(member(1, old), member(2, both)).gaps[0].kind == "PEER_PORT"
    gap = protection(member(1, both), member(2, old), member(3, new)).gaps[0]
    assert (gap.warning, gap.summary) == (True, "The nodes differ: node 2 shares no cluster secret with node 3.")


def test_an_open_cluster_on_loopback_gets_advice_and_no_warning_until_roles_are_enforced() -> None:
    nodes = [member(number, host="127.0.0.1") for number in (1, 2)]
    assert [gap.kind for gap in protection(*nodes).gaps] == ["PEER_PORT", "ROLES"]
    assert warnings_of(assess(nodes, ACCESS_MODE_OPEN, has_admin=False)) == []
    (warning,) = warnings_of(assess(nodes, ACCESS_MODE_ENFORCE, has_admin=True))
    assert "The peer port of nodes 1 and 2 admits anyone" in warning
    assert protection(member(1, SECRET, "127.0.0.1"), mode=ACCESS_MODE_ENFORCE).state == "PROTECTED"


@pytest.mark.parametrize(
    ("first", "second", "kind"),
    [
        ({"auth": ENFORCES}, {}, "ROLES"),
        ({"auth": ENFORCES, "tls": MUTUAL_TLS}, {"tls": MUTUAL_TLS}, "ROLES"),
        ({"auth": ENFORCES, "tls": TLS}, {"auth": ENFORCES}, "DIFFERENCE"),
        ({"auth": ENFORCES, "tls": MUTUAL_TLS}, {"auth": ENFORCES, "tls": TLS}, "DIFFERENCE"),
        ({"tls": MUTUAL_TLS}, {"tls": MUTUAL_TLS, "secret": OPTIONAL_SECRET}, "DIFFERENCE"),
        ({"tls": MUTUAL_TLS}, {"tls": MUTUAL_TLS, "http": HttpSettings(insecure=True)}, "ROLES"),
        ({"auth": ENFORCES, "http": HttpSettings(certificate=Path(), key=Path())}, {"auth": ENFORCES}, "DIFFERENCE"),
    ],
)
def test_a_difference_between_nodes_is_a_warning(first: dict[str, Any], second: dict[str, Any], kind: str) -> None:
    common: dict[str, Any] = {"secret": SECRET, "host": "127.0.0.1"}
    (gap,) = protection(member(1, **common | first), member(2, **common | second)).gaps
    assert (gap.kind, gap.warning, gap.nodes, "raftsched " in gap.command) == (kind, True, (2,), True)


@pytest.mark.parametrize("change", [{"ports": None}, {"connected": False}, {"is_silent": True}])
def test_an_old_or_unreachable_node_is_unknown(change: dict[str, Any]) -> None:
    found = protection(member(1, tls=MUTUAL_TLS), replace(member(2, tls=MUTUAL_TLS), **change))
    assert (found.state, found.nodes[1].client) == ("UNKNOWN", None)
    assert [(gap.kind, gap.warning, gap.nodes) for gap in found.gaps] == [("UNKNOWN_NODE", False, (2,))]


def test_enforced_roles_apply_to_the_client_port_and_to_an_http_port_that_exists() -> None:
    (ports,) = protection(member(1, tls=MUTUAL_TLS, http=HttpSettings(listen="off")), mode=ACCESS_MODE_ENFORCE).nodes
    assert (ports.client.callers, ports.peer.callers) == (PortCallers.CERTIFICATE_AND_ROLE, PortCallers.CERTIFICATE)
    assert ports.http is None
