"""Grants and the access mode in the state."""

from pathlib import Path

import pytest

from raftsched.internal.v1.grants_pb2 import PutGrant, RevokeGrant, SetAccessMode, SignIn
from raftsched.model.errors import GrantNotFound, InvalidField, NameTaken, PermissionDenied
from raftsched.model.grants import OVERLAPPING_MAX, end_ms, token_hash
from raftsched.model.limits import DAY_MS
from raftsched.state.results import Done
from raftsched.v1.access_pb2 import (
    ACCESS_MODE_ENFORCE,
    GRANT_KIND_PERSON,
    GRANT_KIND_TOKEN,
    ROLE_ADMIN,
    ROLE_EDITOR,
    Grant,
)
from tests.snapshots import write_snapshot
from tests.unit.state.support.machines import Node


def put(name: str, token: str) -> PutGrant:
    grant = Grant(name=name, kind=GRANT_KIND_TOKEN, role=ROLE_EDITOR, namespace="shop")
    return PutGrant(grant=grant, token_sha256=token_hash(token))


def test_a_snapshot_restores_the_grants_and_the_mode_and_notifies_the_watchers(tmp_path: Path) -> None:
    node, other = Node(tmp_path / "one"), Node(tmp_path / "other")
    enforce = SetAccessMode(mode=ACCESS_MODE_ENFORCE, sign_in=SignIn(has_admin_token=True))
    node.batch(put("ü" * 200, "a"), put("gone", "b"), RevokeGrant(name="gone"), enforce)
    node.machine.commit()
    write_snapshot(node.machine, tmp_path / "snapshot")
    modes: list[int] = []
    other.machine.access_watchers.append(lambda: modes.append(other.machine.access.mode))
    other.machine.install_snapshot(tmp_path / "snapshot")
    assert modes == [ACCESS_MODE_ENFORCE]
    assert {key: grant.name for key, grant in other.machine.access.by_hash.items()} == {token_hash("a"): "ü" * 200}
    other.refused(InvalidField, put("back", "b"))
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


def test_of_two_revocations_through_different_nodes_the_second_leaves_the_last_admin(tmp_path: Path) -> None:
    node, behind_proxy = Node(tmp_path / "state"), SignIn(accepts_persons=True)
    node.want(Done, PutGrant(grant=Grant(name="ann", kind=GRANT_KIND_PERSON, role=ROLE_ADMIN)))
    node.refused(InvalidField, SetAccessMode(mode=ACCESS_MODE_ENFORCE))
    node.want(Done, SetAccessMode(mode=ACCESS_MODE_ENFORCE, sign_in=behind_proxy))
    root = Grant(name="root", kind=GRANT_KIND_TOKEN, role=ROLE_ADMIN)
    node.want(Done, PutGrant(grant=root, token_sha256=token_hash("root")))
    node.batch(RevokeGrant(name="root", sign_in=behind_proxy), RevokeGrant(name="ann"))
    assert list(node.machine.access.by_name) == ["ann"]
    node.machine.close()


def test_an_overlap_is_bounded_never_grows_and_ends_with_a_plain_replacement(tmp_path: Path) -> None:
    node = Node(tmp_path / "state")

    def rotate(token: str, overlap_ms: int) -> PutGrant:
        command = put("api", token)
        command.replace, command.overlap_ms = True, overlap_ms
        return command

    node.batch(rotate("0", 0), rotate("1", 60_000))
    first_end_ms = node.now_ms + 60_000
    node.batch(*(rotate(str(number), 120_000) for number in range(2, OVERLAPPING_MAX + 1)))
    assert end_ms(node.machine.access.by_hash[token_hash("0")]) == first_end_ms
    node.refused(InvalidField, rotate("one too many", 120_000))
    node.want(Done, rotate("last", 0))
    assert list(node.machine.access.by_hash) == [token_hash("last")]
    node.refused(InvalidField, rotate("1", 0))
    before = node.machine.access
    node.advance(1_000)
    node.want(Done, rotate("last", 0))
    assert node.machine.access is before
    node.machine.close()


def test_the_last_admin_is_kept_when_it_is_a_token_in_its_overlap(tmp_path: Path) -> None:
    node, root = Node(tmp_path / "state"), Grant(name="root", kind=GRANT_KIND_TOKEN, role=ROLE_ADMIN)
    node.batch(PutGrant(grant=root, token_sha256=token_hash("old")), SetAccessMode(mode=ACCESS_MODE_ENFORCE))
    brief = PutGrant(grant=root, token_sha256=token_hash("brief"), replace=True, overlap_ms=60_000)
    brief.grant.expire_time.FromMilliseconds(node.now_ms + 1_000)
    node.want(Done, brief)
    node.advance(2_000)
    node.refused(InvalidField, RevokeGrant(name="root"))
    node.refused(InvalidField, put("root", "editor"))
    node.want(Done, PutGrant(grant=root, token_sha256=token_hash("new")))
    node.machine.close()


def test_a_namespace_admin_does_not_end_the_overlap_of_a_token_that_it_could_not_give(tmp_path: Path) -> None:
    node, own = Node(tmp_path / "state"), Grant(name="team", role=ROLE_ADMIN, namespace="shop", queues=["default"])
    wide, narrow, again = put("api", "wide"), put("api", "narrow"), put("api", "again")
    wide.grant.queues.append("shell")
    narrow.replace, narrow.overlap_ms = True, 60_000
    again.MergeFrom(PutGrant(replace=True, namespace_admin=own))
    node.batch(wide, narrow)
    node.refused(PermissionDenied, again)
    node.refused(PermissionDenied, RevokeGrant(name="api", namespace_admin=own))
    node.advance(60_000)
    node.want(Done, RevokeGrant(name="api", namespace_admin=own))
    node.machine.close()


def test_an_expired_grant_goes_after_a_month_or_when_its_place_is_needed(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.model.grants.GRANTS_MAX", 4)
    everyone, person = (PutGrant(grant=Grant(name=name, kind=GRANT_KIND_PERSON, role=ROLE_EDITOR)) for name in "*P")
    node.want(Done, everyone)
    for command in (person, put("a", "a"), put("b", "b")):
        command.grant.expire_time.FromMilliseconds(node.now_ms + 1)
        node.want(Done, command)
    node.refused(InvalidField, put("c", "c"))
    node.advance(30 * DAY_MS)
    node.want(Done, put("c", "c"))
    node.reclaim_all()
    assert set(node.machine.access.by_name) == set("*Pbc")
    node.advance(1)
    node.reclaim_all()
    # Without the expired grant, the person would get the role of everyone.
    assert set(node.machine.access.by_name) == set("*Pc")
    node.want(Done, RevokeGrant(name="*"))
    node.reclaim_all()
    assert set(node.machine.access.by_name) == {"c"}


def test_an_unknown_role_is_refused(node: Node) -> None:
    command = put("shop", "a")
    command.grant.role = 99
    node.refused(InvalidField, command)
