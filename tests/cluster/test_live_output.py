"""A command's output is followed through a node that its worker is not connected to."""

import json
import shlex
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from raftsched.client import SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import forked_output
from tests.waiting import DEADLINE_S, until

SCRIPT = r"""
test -e end && { echo again; exit 3; }
printf '\033[32mfirst\033[0m\n'; until test -e end; do sleep 0.05; done; seq 50000; exit 1
"""


def test_a_run_is_followed_through_its_retry_from_another_node(tmp_path: Path) -> None:
    with closing(Cluster(tmp_path / "cluster", nodes=2, session_ttl_ms=60_000)) as cluster:
        cluster.start()

        def command(*arguments: str, node: int = 2) -> list[str]:
            return [sys.executable, "-m", "raftsched.cli.main", *arguments, f"--node={cluster.addresses[node]}"]

        def printed(*arguments: str) -> str:
            return forked_output(*command(*arguments))

        with SyncClient([cluster.addresses[2]]) as client:
            until(lambda: (status := client.status()).level == status.highest_level)
        cluster.start_worker_program("host", command("worker", "--shell", "--queue=default", "--name=host", node=1))
        payload = json.dumps({"command": f"cd {shlex.quote(str(tmp_path))}\n{SCRIPT}"})
        create = command("job", "create", "shell.run", "--name=report", f"--payload={payload}", "--max-attempts=2")
        numbers = "".join(f"{number}\n" for number in range(1, 50_001))
        with subprocess.Popen([*create, "--follow"], stdout=subprocess.PIPE, text=True) as follower:
            try:
                assert follower.stdout is not None
                assert follower.stdout.readline().startswith("registered as job 1")
                assert follower.stdout.readline() == "first\n"
                until(lambda: "first" in printed("execution", "get", "1").partition("output of attempt 1")[2])
                until(lambda: json.dumps("\x1b[32mfirst\x1b[0m\n") in printed("job", "logs", "report", "--json"))
                (tmp_path / "end").touch()
                assert follower.stdout.read().startswith(f"{numbers}again\nexecution 1 is DEAD_LETTER")
                assert follower.wait(DEADLINE_S) == 1
            finally:
                follower.kill()
        until(lambda: printed("execution", "logs", "1", "--attempt=1") == f"first\n{numbers}")
