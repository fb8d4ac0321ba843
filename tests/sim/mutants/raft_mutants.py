"""Mutants of the consensus layer. Most replace one guard in `raft/guards.py` with pysyncobj's unguarded behaviour."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from unittest import mock

from raftsched.raft import guards
from raftsched.raft.config import RaftConfig
from raftsched.raft.elections import Elections
from raftsched.raft.membership_changes import MembershipChanges
from raftsched.raft.snapshot_receiver import Incoming
from raftsched.raft.snapshots import Snapshots
from tests.sim.mutants.general_mutants import Mutant

# These mutants need Raft traffic, but few jobs.
_LIGHT = {"workers": 1, "client_pause_s": (1.0, 6.0)}


def _without(
    guard: str, stock: Callable[..., Any], expected: str | tuple[str, ...], *groups: str, **more: Any
) -> Mutant:
    return Mutant(
        guard, "no guard", lambda: mock.patch.object(guards, guard, stock), expected, groups, **(_LIGHT | more)
    )


_install = Snapshots._install


def _install_or_pretend(snapshots: Snapshots, leader: int, transfer: int, snapshot: Incoming) -> None:
    try:
        _install(snapshots, leader, transfer, snapshot)
    except Exception:  # noqa: BLE001  that is the mutation
        snapshots.is_needed = False
        snapshots._log.reset(snapshot.index, snapshot.term)
        snapshots._consensus.read_journal()


@contextmanager
def _changing_at_once() -> Iterator[None]:
    """Allows a membership change while the previous change is uncommitted, and without a quorum check."""
    with (
        mock.patch.object(MembershipChanges, "_check_may_change"),
        mock.patch.object(MembershipChanges, "_check_quorum_without"),
    ):
        yield


@contextmanager
def _going_back_by_one() -> Iterator[None]:
    """Makes a leader resolve a log conflict one entry at a time.

    It also allows many entries in flight, so that a partitioned leader accumulates a long uncommitted tail.
    """
    with (
        mock.patch.object(guards, "conflict_hint", lambda hint, _: hint),
        mock.patch("raftsched.node.engine.RaftConfig", partial(RaftConfig, entries_in_flight=50)),
    ):
        yield


_TRUNCATED = ("of the term of the present leader", "differs from the one committed")
_NOT_ON_DISKS = "which is only on the disks of"
_LOST = ("deposed leader", "applied another entry", "a stale read")
_STALE_ROUND = ("that has not begun", "a stale read")
_READING = {"read_pause_s": (0.0, 1.0), "in_bursts": True, "client_pause_s": (0.5, 3.0)}

GUARD_MUTANTS = (
    _without("carries_later_term", lambda *_: False, "stays in term", "one_way", "transfer"),
    _without("disturbs_leader", lambda *_, **__: False, "is deposed by", "delay_leader"),
    _without("uncounted_votes", lambda voters, _: voters, ("with the votes of", "a new disk"), "crashes", nodes=5),
    _without("trusted_votes", lambda votes, _: votes.keys(), "with the help of a new disk", "disks", "crashes"),
    _without("is_flushed", lambda *_: True, _NOT_ON_DISKS, "power", "slowness"),
    _without("flushed_end", lambda log, *_: log.last_index, _NOT_ON_DISKS, "power", "slowness"),
    _without("known_entries", lambda *_: 0, _TRUNCATED, "connections", "slowness"),
    _without("proves_conflict", lambda _: True, _TRUNCATED, "connections", "slowness"),
    _without("verified_commit", lambda append: append.commit_index, "the logs were compared to", "slowness", "leaders"),
    Mutant("conflict_hint", "no guard", _going_back_by_one, "entry by entry", ("partitions",), every_s=(2.0, 8.0)),
    _without(
        "is_current_response", lambda *_: True, "'s response of term", "slow_link", "transfer_often", every_s=(0.3, 1.5)
    ),
    _without("next_after_success", lambda _, after: after, "though none was lost", "slowness", "connections"),
    _without("is_stale_refusal", lambda *_: False, "repeats its probe", "restarts", nodes=5),
    _without("has_lost_entries", lambda *_: False, "for lost entries", "disks", first_seed=3),
    _without("missing_responses", lambda *_, **__: frozenset(), _LOST, "losses", first_seed=10, **_READING),
    _without("contact_time", lambda _, now_s, __: now_s, "which does not know the term", "losses"),
    _without(
        "counted_round",
        lambda _, number: number,
        _STALE_ROUND,
        "lead_again",
        every_s=(4.0, 7.0),
        read_pause_s=(0.0, 0.5),
    ),
    _without("first_request_number", lambda _: 1, "a stale read", "restarts", first_seed=31, **_READING),
)

RAFT_MUTANTS = (
    *GUARD_MUTANTS,
    Mutant(
        "no pre-vote",
        "a timeout starts an election",
        lambda: mock.patch.object(Elections, "_begin_pre_vote", Elections._campaign),
        "with pre-votes only from []",
        ("partitions",),
    ),
    Mutant(
        "changes members at once",
        "members change one at a time",
        _changing_at_once,
        "changes the members twice at once",
        ("remove_two",),
        nodes=5,
        every_s=(0.3, 2.0),
        client_pause_s=(1.0, 6.0),
    ),
    Mutant(
        "swallows snapshot errors",
        "a follower behind the log gets a snapshot",
        lambda: mock.patch.object(Snapshots, "_install", _install_or_pretend),
        "was compacted away",
        ("disks", "crashes"),
        every_s=(0.5, 4.0),
        log_keep_entries=16,
        client_pause_s=(0.05, 0.5),
    ),
)
