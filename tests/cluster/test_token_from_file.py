"""`token create --from-file --replace` is safe to repeat in every deployment."""

from pathlib import Path
from typing import Any

from raftsched.client import SyncClient
from tests.cluster.commands import command
from tests.cluster.harness import Cluster


def test_a_given_token_keeps_its_grant_until_the_token_or_its_scope_changes(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    nodes, file = list(shared_cluster.addresses.values()), tmp_path / "token"
    words = ("--json", "token", "create", "given", "--role=worker", "--from-file", file, "--replace")

    def deploy(token: str, queue: str) -> Any:
        file.write_text(token)
        outcome = command(*words, "--queue", queue, nodes=nodes)
        assert token not in outcome.output
        with SyncClient(nodes, token=token) as client:
            return client.who_am_i(linearizable=True).grant

    first = deploy("a" * 32, "*")
    assert deploy("a" * 32, "*") == first
    assert list(deploy("a" * 32, "mail").queues) == ["mail"]
    assert deploy("b" * 32, "mail").name == "given"
    file.write_text("c" * 31)
    assert "32 to 4096" in command(*words, nodes=nodes, exit_code=None).output
    command("token", "revoke", "given", nodes=nodes)
