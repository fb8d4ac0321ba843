"""Every way to read a profile gives what was interned, whatever its stored form and whatever is cached."""

import random
from collections import Counter
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory import profile_cache
from raftsched.state.memory.profile_columns import SETTINGS_COLUMNS
from raftsched.state.queries.jobs import get_profile
from raftsched.state.results import JobChanged, JobsCreated
from raftsched.store import arrays, keys
from raftsched.store.content import content_hash
from raftsched.store.jobs import profile_rows
from raftsched.v1 import worker_pb2
from tests.soak import seeds
from tests.unit.state.support.interned import check_interned
from tests.unit.state.support.machines import Node, profile
from tests.unit.state.support.sealed import SealedNode

# The reference model: each job's profile.
Model = dict[int, command_pb2.Profile]


def any_profile(rng: random.Random) -> command_pb2.Profile:
    return profile(
        namespace=rng.choice("ab"),
        queue=rng.choice("pq"),
        priority=rng.randrange(2),
        tenant=rng.choice(["", "ü"]),
        **rng.choice([{}, {"concurrency_key": rng.choice("kä"), "concurrency_limit": rng.randint(1, 2)}]),
    )


def create(node: Node, messages: list[command_pb2.Profile]) -> Model:
    jobs = [{"profile": at, "due_ms": node.now_ms} for at in range(len(messages))]
    command = command_pb2.CreateJobs(jobs=jobs, profiles=[one.SerializeToString() for one in messages])
    return dict(zip(node.want(JobsCreated, command).job_ids, messages, strict=True))


def check_reads(node: Node, model: Model, rng: random.Random) -> None:
    catalog, view = node.machine.catalog, node.machine.view()
    id_of = {job: node.job(job).profile for job in model}
    assert len({*id_of.values()}) == len({one.SerializeToString() for one in model.values()})
    for job, message in model.items():
        assert get_profile(view, keys.pack_small_id(id_of[job])) == node.machine.profile(id_of[job]) == message
    jobs = rng.choices([*model], k=rng.choice([0, 1, 9, 140]))
    ids = arrays.ints([id_of[job] for job in jobs])
    columns, objects = catalog.columns(ids), catalog.by_id(ids.tolist())
    for name in ("tenant", "concurrency_key", *SETTINGS_COLUMNS):
        assert columns[name].tolist() == [getattr(one, name) for one in objects]
    assert columns.each(lambda traits: traits.queue).tolist() == [catalog.find_queue(model[job].queue) for job in jobs]
    assert [*columns.counts.items()] == [*Counter(catalog.traits_of(ids.tolist())).items()]
    encoded, tenants = catalog.worker_settings(ids)
    assert [*tenants] == [model[job].tenant for job in jobs]
    kinds = [*map(worker_pb2.JobKind.FromString, encoded)]
    for name in ("namespace", "queue", "max_attempts"):
        assert [getattr(kind, name) for kind in kinds] == [getattr(model[job], name) for job in jobs]


def run(directory: Path, seed: int, restart_share: float) -> tuple[bytes, bytes]:
    """Creates and deletes jobs between the steps of sweeps. Returns the digest and the hash of the content."""
    rng, own_rng = random.Random(seed), random.Random(restart_share)
    earlier, model = SealedNode(directory, level=3), {}
    for _ in range(8):
        model |= create(earlier, [any_profile(rng) for _ in range(rng.choice([1, 1, 12]))])
    with earlier.converted() as node:
        assert not any(profile_rows.is_narrow(row) for _, row in node.table("profiles"))
        for step in range(42):
            for job in rng.sample([*model], rng.choice([0, len(model) // 4, len(model) * (step > 12)])):
                node.want(JobChanged, command_pb2.DeleteJob(job=job))
                del model[job]
            node.do(command_pb2.Sweep(limit=rng.choice([10, 100, 400])))
            model |= create(node, [any_profile(rng) for _ in range(rng.choice([1, 1, 12]))])
            if own_rng.random() < restart_share:
                node.machine.commit()
                node.reopen()
            check_reads(node, model, own_rng)
            check_interned(node.table)
        node.machine.commit()
        result = node.machine.digest, content_hash(node.machine.view())[0]
        for job in model:
            node.want(JobChanged, command_pb2.DeleteJob(job=job))
        while node.machine.sweep_is_due():
            node.do(command_pb2.Sweep(limit=1_000))
        assert node.table("profiles") == node.table("profile_ids") == node.table("interned") == []
        return result


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 3))
def test_profiles_survive_an_upgrade_sweeps_and_restarts(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    usual = run(tmp_path / "usual", seed, 0)
    monkeypatch.setattr(profile_cache, "FEWEST_SLOTS", 2)
    monkeypatch.setattr(profile_cache, "MOST_SLOTS", 8)
    assert run(tmp_path / "restarted", seed, 0.15) == usual


def test_tenants_and_concurrency_keys_share_one_stored_and_decoded_copy_of_the_settings(node: Node) -> None:
    create(node, [profile(tenant=f"t{n % 3}", concurrency_key=f"k{n}", concurrency_limit=1) for n in range(100)])
    assert all(profile_rows.is_narrow(row) for _, row in node.table("profiles"))
    assert sum(key[0] == keys.SETTINGS for key, _ in node.table("interned")) == 1
    ids = arrays.id_range(1, 100)
    assert len({*map(id, node.machine.catalog.columns(ids).settings())}) == 1
    kinds, tenants = node.machine.catalog.worker_settings(ids)
    assert (len(set(kinds)), [*tenants]) == (1, [f"t{n % 3}" for n in range(100)])
