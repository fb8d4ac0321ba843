"""Backup, restore and verification work from outside a container, with only pipes and one forwarded port."""

from pathlib import Path

from click.testing import CliRunner, Result

from raftsched.cli.cluster.node_stubs import cluster_stub
from raftsched.cli.main import main
from raftsched.v1.cluster_pb2 import GetVerificationRequest
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.waiting import until


def test_a_piped_backup_is_restored_only_if_complete_and_under_a_new_cluster_id(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    backup = CliRunner().invoke(main, ["cluster", "backup", "-", "--node", shared_cluster.addresses[1]])
    assert (backup.exit_code, "as of entry" in backup.stderr) == (0, True)

    def restore(content: bytes, cluster_id: str) -> Result:
        options = ["--data", str(tmp_path), "--id", "1", "--cluster-id", cluster_id]
        return CliRunner().invoke(main, ["restore", "-", *options], input=content)

    assert "- is truncated" in restore(backup.stdout_bytes[:-100], "new").stderr
    assert restore(backup.stdout_bytes, "raftsched").exit_code == 2
    assert restore(backup.stdout_bytes, "new").exit_code == 0
    assert (tmp_path / "state" / "data.mdb").exists()


def test_any_single_node_reports_the_verification_results_of_all_nodes(shared_cluster: Cluster) -> None:
    command("cluster", "verify", nodes=shared_cluster.addresses.values())
    for address in shared_cluster.addresses.values():
        with cluster_stub(address, None) as stub:
            until(lambda: stub.GetVerification(GetVerificationRequest()).same == [1, 2, 3], "all results are there")
