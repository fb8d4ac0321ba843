"""Grants and the access mode in the state."""

from pathlib import Path

from raftsched.internal.v1.grants_pb2 import PutGrant, RevokeGrant, SetAccessMode
from raftsched.model import levels
from raftsched.model.errors import GrantNotFound, InvalidField, NameTaken
from raftsched.model.grants import token_hash
from raftsched.state.results import Done
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, GRANT_KIND_TOKEN, ROLE_EDITOR, Grant
from tests.unit.state.support.machines import Node


def put(name: str, token: str) -> PutGrant:
    grant = Grant(name=name, kind=GRANT_KIND_TOKEN, role=ROLE_EDITOR, namespace="shop")
    return PutGrant(grant=grant, token_sha256=token_hash(token))


def test_a_snapshot_restores_the_grants_and_the_mode_and_notifies_the_watchers(tmp_path: Path) -> None:
    node, other = Node(tmp_path / "one"), Node(tmp_path / "other")
    node.batch(put("ü" * 200, "a"), put("gone", "b"), RevokeGrant(name="gone"), SetAccessMode(mode=ACCESS_MODE_ENFORCE))
    node.machine.commit()
    node.machine.snapshot_to(tmp_path / "snapshot")
    modes: list[int] = []
    other.machine.access_watchers.append(lambda: modes.append(other.machine.access.mode))
    other.machine.install_snapshot(tmp_path / "snapshot")
    assert modes == [ACCESS_MODE_ENFORCE]
    assert {key: grant.name for key, grant in other.machine.access.by_hash.items()} == {token_hash("a"): "ü" * 200}
    node.machine.close()
    other.machine.close()


def test_names_and_tokens_are_unique_and_a_namespace_revokes_only_its_own(tmp_path: Path) -> None:
    node = Node(tmp_path / "state")
    node.want(Done, put("api", "a"))
    node.refused(NameTaken, put("api", "b"))
    node.refused(InvalidField, put("other", "a"))
    node.refused(InvalidField, PutGrant(grant=put("bare", "c").grant))
    node.refused(GrantNotFound, RevokeGrant(name="api", namespace="bank"))
    node.want(Done, RevokeGrant(name="api", namespace="shop"))
    node.machine.close()


def test_level_2_has_no_grants(tmp_path: Path) -> None:
    node = Node(tmp_path / "state", level=levels.LEVEL_2)
    node.do(put("api", "a"))
    assert not node.machine.access.by_name
    node.machine.close()
