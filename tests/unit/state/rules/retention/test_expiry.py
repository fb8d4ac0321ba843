"""The expiry index finds exactly what a search of the whole store would remove, and is empty in the end."""

import random
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS, YEAR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.results import JobChanged
from raftsched.state.rules.dependencies.result_readers import ResultReaders, is_finished
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.store import keys, rows
from raftsched.v1 import job_pb2
from tests.soak import seeds
from tests.unit.state.support.graphs import ANY_FAILED, Graph, random_rules
from tests.unit.state.support.machines import MINUTE_MS, Node, replayed
from tests.unit.state.support.retention import LONG_MS, TICKS, kept, run_minutes, succeed_all
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.updates import update


def jobs_of(node: Node) -> list[int]:
    return [keys.unpack_id(key) for key, _ in node.table("jobs")]


def is_due(node: Node, **defaults: int) -> bool:
    return node.machine.reclaim_is_due(RetentionSettings(**defaults), node.now_ms)


class Trial:
    """Applies random commands, and compares retention with an oracle that reads every row."""

    def __init__(self, node: Node, seed: int) -> None:
        self.node, self.rng, self.graph = node, random.Random(seed), Graph(node)
        self.defaults = {"age_ms": 4 * MINUTE_MS, "executions": 0}

    def settings(self) -> dict[str, Any]:
        # Counts below 4 have no slack.
        return {
            "retention_age_ms": self.rng.choice((0, 0, MINUTE_MS, 9 * MINUTE_MS)),
            "retention_executions": self.rng.choice((0, 0, 1, 3)),
            "overlap": job_pb2.OVERLAP_POLICY_ALLOW,
        }

    def step(self) -> None:
        node, rng = self.node, self.rng
        jobs, kind = jobs_of(node), rng.randrange(12)
        if kind == 0 or not jobs:
            node.create(due_ms=node.now_ms, every_ms=rng.choice((0, MINUTE_MS)), **self.settings())
        elif kind == 1:
            upstreams = [[], [], [1], [0, 2]]
            rules = random_rules(rng, upstreams)
            if isinstance(node, SealedNode):
                # The releases without the expiry index have no error steps.
                rules = {at: rule for at, rule in rules.items() if rule != ANY_FAILED}
            self.graph.create(upstreams, rules=rules, every_ms=rng.choice((0, 0, MINUTE_MS)))
        elif kind in (2, 3):
            command = rng.choice((command_pb2.CancelJob, command_pb2.DeleteJob, command_pb2.TriggerJob))
            node.do(command(job=rng.choice(jobs)))
        elif kind == 4:
            node.do(update(node, rng.choice(jobs), **self.settings()))
        elif kind == 5:
            for key, _ in node.table("dead_letters")[:: rng.randint(1, 2)]:
                resolve = rng.choice((command_pb2.ReplayDeadLetters, command_pb2.DiscardDeadLetters))
                node.do(resolve(executions=key[-keys.ID_BYTES :]))
        elif kind == 6:
            self.defaults = {"age_ms": rng.choice((0, 2, 6)) * MINUTE_MS, "executions": rng.choice((0, 0, 2))}
        else:
            node.advance(rng.choice((1, MINUTE_MS, 2 * MINUTE_MS)))
            node.renew(self.graph.session, *self.graph.held.values())
            self.work(0.7)
        node.tick()

    def work(self, share: float) -> None:
        node, held = self.node, self.graph.held
        node.fire()
        leased = node.lease(self.graph.session)
        held.update(dict.fromkeys(leased.executions, leased.token))
        for execution in [one for one in held if self.rng.random() < share]:
            if self.rng.random() < 0.2:
                node.fail(held.pop(execution), [execution], permanent=True)
            else:
                node.ack(held.pop(execution), [execution], node.now_ms, node.now_ms)

    def oracle(self) -> tuple[set[int], set[int]]:
        """Returns the executions that may be removed, and those that must be."""
        node, context = self.node, self.node.machine._context
        may, must, stored = set(), set(), node.table("executions")
        for packed_job, job_row in node.table("jobs"):
            profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
            age_ms = profile.retention_age_ms or self.defaults["age_ms"]
            keep = profile.retention_executions or self.defaults["executions"]
            history = {key: row for key, row in stored if row[rows.EXECUTION_JOB] == packed_job}
            # The oldest execution that the count keeps. It is unknown, and 0, if the count meets a gap.
            cutoff = newest = job_row[rows.JOB_LAST_EXECUTION]
            for _ in range(keep - 1):
                cutoff = history[cutoff][rows.EXECUTION_PREVIOUS] if cutoff in history else keys.NO_EXECUTION
            has_young = False
            for key, row in history.items():
                one = rows.ExecutionRow.unpack(row)
                if one.status not in IS_TERMINAL:
                    break
                is_old = 0 < age_ms <= node.now_ms - max(one.fired_ms, one.leased_ms, one.ended_ms)
                is_expired = is_old or (keep > 0 and key < cutoff)
                if is_finished(row) and (is_expired or (keep and cutoff == keys.NO_EXECUTION and key != newest)):
                    may.add(keys.unpack_id(key))
                # A job is counted again when an execution ends.
                is_counted = newest not in history or history[newest][rows.EXECUTION_STATUS] in IS_TERMINAL
                has_young |= not (is_old or (is_expired and is_counted))
                is_closed = job_row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_CANCELLED)
                if ResultReaders(context, 1_000).need(key, row):
                    may.discard(keys.unpack_id(key))
                elif is_finished(row) and not has_young and not (is_closed and key == newest and len(history) > 1):
                    must.add(keys.unpack_id(key))
        return may, must

    def reclaim(self) -> None:
        node, limit = self.node, self.rng.choice((3, 20, 1_000))
        while is_due(node, **self.defaults):
            before, (may, _) = set(kept(node)), self.oracle()
            node.reclaim(limit, **self.defaults)
            assert before - set(kept(node)) <= may
            limit += 5
        _, must = self.oracle()
        assert not must

    def end_everything(self) -> None:
        node = self.node
        for _ in range(5):
            self.work(1)
            for job in jobs_of(node):
                if node.job(job).schedule:
                    node.do(command_pb2.CancelJob(job=job))
        for key, _ in node.table("dead_letters"):
            node.do(command_pb2.DiscardDeadLetters(executions=key[-keys.ID_BYTES :]))
        node.do(command_pb2.CloseSession(session=self.graph.session))
        node.advance(YEAR_MS)
        self.defaults["age_ms"] = DAY_MS
        self.reclaim()


def assert_retention_follows_the_oracle(trial: Trial) -> None:
    for _ in range(35):
        trial.step()
        trial.step()
        trial.reclaim()
    trial.node.check()
    trial.end_everything()
    for table in ("executions", "jobs", "skipped", "sessions", "extras", "waits", "edges", "deadlines", "expiry"):
        assert trial.node.table(table) == [], table


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_retention_removes_what_the_oracle_does(node: Node, tmp_path: Path, seed: int) -> None:
    assert_retention_follows_the_oracle(Trial(node, seed))
    other = replayed(node, tmp_path / "other", commit_after=(50, 200))
    assert other.machine.digest == node.machine.digest
    other.machine.close()


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_retention_also_removes_what_an_earlier_release_wrote_without_the_index(tmp_path: Path, seed: int) -> None:
    trial = Trial(old := SealedNode(tmp_path, 3), seed)
    for _ in range(30):
        trial.step()
        old.reclaim(3, **trial.defaults)
    with old.converted() as node:
        trial.node = trial.graph.node = node
        assert_retention_follows_the_oracle(trial)


def test_executions_under_the_default_age_have_no_row(node: Node) -> None:
    node.create(50)
    node.create(ticks_ms=TICKS)
    run_minutes(node, node.open_session(ttl_ms=LONG_MS), 3)
    assert len(kept(node)) == 53
    assert (node.table("expiry"), is_due(node)) == ([], False)


def test_steps_go_with_their_discarded_dead_letter_and_nothing_is_due_until_then(node: Node) -> None:
    graph = Graph(node)
    good, bad, *_ = jobs = graph.create([[], [], [1], [0, 2]])
    graph.finish(good)
    dead = graph.finish(bad, fail=True)
    node.advance(31 * DAY_MS)
    node.reclaim_all(age_ms=30 * DAY_MS)
    node.advance(YEAR_MS)
    assert (jobs_of(node), is_due(node)) == (jobs, False)
    node.do(command_pb2.DiscardDeadLetters(executions=keys.pack_id(dead)))
    node.reclaim_all(age_ms=30 * DAY_MS)
    assert (jobs_of(node), node.table("expiry")) == ([], [])


def test_a_step_stays_for_its_retention_age_after_its_upstream_is_deleted(node: Node) -> None:
    root, step = Graph(node).create([[], [0]], due_ms=node.now_ms + YEAR_MS)
    node.advance(5 * DAY_MS)
    node.do(command_pb2.DeleteJob(job=root))
    for by_ms, left in ((DAY_MS - 1, [step]), (1, [])):
        node.advance(by_ms)
        node.reclaim_all(age_ms=DAY_MS)
        assert jobs_of(node) == left


def test_a_higher_max_executions_stops_a_removal_in_progress(node: Node) -> None:
    (job,) = node.create(ticks_ms=TICKS, retention_executions=2)
    run_minutes(node, node.open_session(ttl_ms=LONG_MS), 40)
    while len(kept(node)) == 40:
        node.reclaim(3)
    node.want(JobChanged, update(node, job, retention_executions=20))
    node.reclaim_all(3)
    assert kept(node) == list(range(21, 41))


def test_a_jobs_own_age_counts_from_a_rewind(node: Node) -> None:
    node.advance(YEAR_MS)
    node.create(retention_age_ms=MINUTE_MS)
    succeed_all(node, node.open_session())
    node.rewind(YEAR_MS)
    node.tick()
    for by_ms, left in ((MINUTE_MS - 1, [1]), (1, [])):
        node.advance(by_ms)
        node.reclaim_all()
        assert kept(node) == left


def test_the_age_of_dead_jobs_and_sessions_counts_from_a_rewind(node: Node) -> None:
    node.advance(YEAR_MS)
    graph = Graph(node)
    jobs = graph.create([[], [0]], due_ms=node.now_ms + YEAR_MS)
    node.do(command_pb2.CancelJob(job=jobs[0]))
    node.do(command_pb2.CloseSession(session=graph.session))
    node.rewind(YEAR_MS)
    node.tick()
    for by_ms, left in ((DAY_MS - 1, (jobs, 1)), (1, ([], 0))):
        node.advance(by_ms)
        node.reclaim_all(age_ms=DAY_MS)
        assert (jobs_of(node), len(node.table("sessions"))) == left


def test_a_step_that_failed_just_before_the_upgrade_stays_for_its_retention_age(tmp_path: Path) -> None:
    old = SealedNode(tmp_path, 3)
    root, step = Graph(old).create([[], [0]], due_ms=old.now_ms + YEAR_MS)
    old.advance(5 * DAY_MS)
    old.do(command_pb2.DeleteJob(job=root))
    with old.converted() as node:
        for by_ms, left in ((0, [step]), (DAY_MS - 1, [step]), (1, [])):
            node.advance(by_ms)
            node.reclaim_all(age_ms=DAY_MS)
            assert jobs_of(node) == left
