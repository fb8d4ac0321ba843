"""Runs the shell commands of a page in docs/operating/ on the nodes of a test cluster."""

import re
import shlex
from collections.abc import Mapping
from pathlib import Path

from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT


def blocks_of(page: str) -> list[str]:
    return re.findall(r"```sh\n(.*?)```", (ROOT / "docs" / "operating" / page).read_text(), re.DOTALL)


def follow(block: str, cluster: Cluster, number: int, replaced: Mapping[str, object] | None = None) -> str:
    """Runs a block as if on the machine of the node `number`, and returns the output."""
    own = {"/var/lib/raftsched": cluster.data_dir(number), "--id 1": f"--id {number}"}
    for printed, actual in {**(replaced or {}), **own}.items():
        block = block.replace(printed, str(actual))
    node, output = cluster.nodes[number], ""
    for line in block.splitlines():
        match shlex.split(line, comments=True):
            case ["systemctl", "stop", "raftsched-node"]:
                if node.alive:
                    node.terminate()
            case ["systemctl", "start", "raftsched-node"]:
                node.start()
            case ["mv", source, target]:
                Path(source).rename(target)
            case ["chown", "-R", "raftsched:", directory]:
                assert Path(directory).is_dir()
            case ["raftsched", "cluster", "status"]:
                cluster.wait_serving()
            case ["raftsched", *arguments]:
                output += command(*arguments, nodes=() if "--data" in arguments else cluster.addresses.values()).output
            case _:
                raise AssertionError(f"no test runs this line: {line}")
    return output


def files_in(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
