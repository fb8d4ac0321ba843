"""Records the fixtures of a release from its commit: `python -m tests.released.record COMMIT`."""

import argparse
import json
import lzma
import os
import shutil
import tarfile
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

from tests.cluster.harness import Cluster, Machine
from tests.released.mixed import MixedCluster
from tests.released.releases import HERE, ROOT, install, output_of
from tests.released.tails import kill_under_load, unmet_requirements
from tests.waiting import until
from tests.webhook_receiver import receiving

# The release's tests whose entries become golden logs. The API tests are needed, because only the services build some
# commands and fill in the audit fields.
GOLDEN_TESTS = (
    "tests/unit/state",
    "tests/unit/api/alerts/test_alert_service.py",
    "tests/unit/api/apply",
    "tests/unit/api/audit/test_audit.py",
    "tests/unit/api/bulk/test_bulk_service.py",
    "tests/unit/api/bulk/test_counted_items.py",
    "tests/unit/api/calls/test_answers.py",
    "tests/unit/api/children/test_service.py",
    "tests/unit/api/cluster/test_cluster_changes.py",
    "tests/unit/api/executions/test_key_values.py",
    "tests/unit/api/executions/test_replay_input.py",
    "tests/unit/api/explain/test_circuits.py",
    "tests/unit/api/health",
    "tests/unit/api/http/test_conventions.py::test_if_match_notices_an_update_that_overtakes_the_call",
    "tests/unit/api/jobs/test_default_retry.py",
    "tests/unit/api/jobs/test_job_keys.py",
    "tests/unit/api/jobs/test_job_names.py",
    "tests/unit/api/jobs/test_old_runs.py",
    "tests/unit/api/named_schedules/test_changes.py",
    "tests/unit/api/queues/test_limit_service.py",
    "tests/unit/api/queues/test_queue_service.py",
    "tests/unit/api/workflows/test_workflow_lifecycle.py",
    "tests/unit/client/tasks/test_rollouts.py",
    "tests/unit/dispatch/test_missed_stops.py",
    # These lease as a node does: for many workers at once, and by namespace and handler.
    "tests/unit/dispatch/test_lease_planner.py",
    "tests/unit/dispatch/test_lone_jobs.py",
    "tests/unit/dispatch/test_placement.py",
    "tests/unit/dispatch/test_rounds.py",
    "tests/unit/dispatch/test_silent_workers.py",
    "tests/unit/dispatch/test_worker_groups.py",
    "tests/sim/test_broken_worker.py",
    "tests/sim/test_head_log.py::test_nodes_crash_between_the_slices_of_a_lap",
    "tests/sim/test_namespaces.py::test_restricted_workers_run_all_of_a_backlog",
    "tests/sim/test_seeds.py::test_workers_get_their_own_handlers_and_poison_jobs_die_alone",
    "tests/sim/test_seeds.py::test_a_cluster_keeps_its_promises_under_faults",
    "tests/sim/test_upgrades.py::test_a_cluster_keeps_its_promises_while_it_is_upgraded_under_faults",
    # Few simulations send a RelayCancel before their log is cut. These do.
    "tests/sim/test_seeds.py::test_a_cluster_keeps_its_promises_without_faults",
    "tests/sim/test_trees.py::test_parents_spawn_and_wait_while_nodes_and_workers_crash",
)
_TAIL_ATTEMPTS = 20


def record(commit: str, into: Path, scratch: Path) -> Path:
    """Records the fixtures into a new directory, named after the commit's version, and returns it. Never overwrites."""
    source, made = scratch / "source", scratch / "made"
    output_of("git", "clone", ROOT, source)
    commit = output_of("git", "rev-parse", f"{commit}^{{commit}}").strip()
    output_of("git", "checkout", commit, cwd=source)
    directory = into / tomllib.loads((source / "pyproject.toml").read_text())["project"]["version"]
    if directory.exists():
        raise SystemExit(f"{directory} exists: the fixtures of a release never change")
    made.mkdir()
    (made / "commit").write_text(f"{commit}\n")
    # The release's upgrade tests use pip to install the release before it.
    install(scratch / "venv", f"{source}[dev]", "pip", "--constraint", source / ".ci" / "constraints.txt")
    python = str(scratch / "venv" / "bin" / "python")
    _pack(made / "surface.json.xz", output_of(python, "-m", "tests.released.surface").encode())
    with tarfile.open(made / "proto.tar.xz", "w:xz") as archive:
        archive.add((source / "proto").resolve(), "proto", filter=_without_owner)
    _record_data(python, made, scratch)
    _record_tails(python, made, scratch)
    _record_golden_logs(python, made, source)
    return Path(shutil.copytree(made, directory))


def _record_data(python: str, made: Path, scratch: Path) -> None:
    """Fills a cluster, backs it up and kills its nodes."""
    with receiving() as receiver, closing(MixedCluster(scratch / "data")) as cluster:
        for number in cluster.nodes:
            cluster.configure(number, f'[alerts]\nallow_webhooks = ["{receiver.origin}"]\n')
        cluster.start_all(python)
        _wait_highest_level(cluster)
        arguments = (f"{receiver.origin}/hooks", receiver.secret, *cluster.addresses.values())
        # Python reads the script from stdin, so that the stored tracebacks contain no path of this machine.
        facts = output_of(python, "-", *arguments, given=(HERE / "stored.py").read_text())
        cluster.operate("backup", scratch / "cluster.backup")
    _pack(made / "facts.json.xz", facts.encode())
    _pack(made / "cluster.backup.xz", (scratch / "cluster.backup").read_bytes())
    _pack_data_dirs(cluster, made, "data")


def _record_tails(python: str, made: Path, scratch: Path) -> None:
    """Kills a cluster under load. Timing decides what its tails contain, so this may take several attempts."""
    machines = dict.fromkeys((1, 2, 3), Machine(python=python))
    for attempt in range(_TAIL_ATTEMPTS):
        with closing(Cluster(scratch / f"tails-{attempt}", machines=machines)) as cluster:
            _wait_highest_level(cluster.start())
            confirmed = kill_under_load(cluster)
        # The inspection changes the directories, so they are packed first.
        _pack_data_dirs(cluster, made, "tails")
        _pack(made / "confirmed.json.xz", json.dumps(vars(confirmed)).encode())
        if not (unmet := unmet_requirements(cluster.directory, confirmed)):
            return
    raise SystemExit(f"no suitable log tails in {_TAIL_ATTEMPTS} attempts; the last one failed to meet {unmet}")


def _wait_highest_level(cluster: Cluster) -> None:
    until(lambda: all(one.level == one.highest_level for one in cluster.statuses().values()), "the level has risen")


def _pack_data_dirs(cluster: Cluster, made: Path, name: str) -> None:
    with tarfile.open(made / f"{name}.tar.xz", "w:xz") as archive:
        for number in cluster.nodes:
            archive.add(cluster.data_dir(number), f"{name}/node-{number}", filter=_without_owner)


def _record_golden_logs(python: str, made: Path, source: Path) -> None:
    environment = ("env", f"PYTHONPATH={HERE}", f"GOLDEN_LOGS={made / 'golden.jsonl.xz'}")
    output_of(*environment, python, "-m", "pytest", "-p", "golden_plugin", *GOLDEN_TESTS, cwd=source)


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def _pack(path: Path, content: bytes) -> None:
    path.write_bytes(lzma.compress(content))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.released.record", description=__doc__)
    parser.add_argument("commit", help="the commit that is released")
    parser.add_argument(
        "--into", type=Path, default=HERE, help="the parent of the new directory (default: tests/released)"
    )
    given = parser.parse_args()
    # Clients would otherwise send this user's and host's names, and the recorded audit trail would contain them.
    os.environ["RAFTSCHED_CALLER"] = "recorder"
    # The release's interpreter must not import the code of this checkout.
    os.environ.pop("PYTHONPATH", None)
    with tempfile.TemporaryDirectory() as temporary:
        print(record(given.commit, given.into, Path(temporary)))
