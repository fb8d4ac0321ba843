"""A node detects its corrupt files and stops. The other nodes keep serving, and the node is rebuilt from them."""

import itertools
import shutil
from pathlib import Path

from bench.support.measure import environments
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.load import finish
from tests.cluster.processes import now_ms
from tests.waiting import until

PAGE = 4_096


def cut_in_half(file: Path) -> None:
    with file.open("r+b") as data:
        data.truncate(file.stat().st_size // 2 // PAGE * PAGE)


def overwrite(file: Path) -> None:
    """Overwrites every page after LMDB's two meta pages."""
    with file.open("r+b") as data:
        data.seek(2 * PAGE)
        data.write(b"\xa5" * (file.stat().st_size - 2 * PAGE))


def test_a_node_with_corrupt_files_stops_and_is_rebuilt_from_the_others(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start_worker("worker-1")
    ledger = Ledger(cluster)
    ledger.batch({f"before-{index}": now_ms() + 200 for index in range(300)})
    cluster.wait_drained()
    # Until the jobs are committed, the second half of the state file may have only free pages. Losing those is
    # harmless.
    cluster.commit_states()
    leader = cluster.leader()
    victim = next(number for number in cluster.nodes if number != leader)
    node, data_dir = cluster.nodes[victim], cluster.data_dir(victim)
    node.kill()
    intact = data_dir.rename(tmp_path / "intact")

    for environment, corrupt in itertools.product(("log", "state"), (cut_in_half, overwrite)):
        shutil.copytree(intact, data_dir, ignore=shutil.ignore_patterns("ballast"))
        (directory,) = [directory for directory in environments(data_dir) if directory.name == environment]
        corrupt(directory / "data.mdb")
        node.log_path.unlink()
        node.start()
        until(lambda: not node.alive, f"the node has stopped after {corrupt.__name__} of its {environment}")
        assert "STORE_CORRUPT" in node.tail() or "corrupt" in node.tail().replace(str(tmp_path), "")
        cluster.empty_data_dir(victim)

    ledger.batch({f"meanwhile-{index}": now_ms() + 200 for index in range(300)})
    node.start()
    cluster.wait_serving()
    finish(ledger)
