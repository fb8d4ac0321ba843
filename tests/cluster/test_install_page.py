"""The commands of the pages on installing and deploying, run by a real shell, give a protected cluster its jobs."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftsched.cli.setup.addresses import parse_nodes
from raftsched.cli.setup.directory import ClusterDirectory, Plan
from tests.cluster.processes import ROOT, free_ports
from tests.unit.pages import code_blocks
from tests.waiting import DEADLINE_S

PAGE = ROOT / "docs" / "operating" / "install.md"


def run_in_shell(script: str, directory: Path) -> str:
    """Runs a script that starts `raftsched dev` in the background, stops that afterwards, and returns the output."""
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["timeout", str(3 * DEADLINE_S), "bash", "-ec", f"trap 'kill %1; wait' EXIT\n{script}"]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "all processes have exited cleanly" in done.stdout
    return done.stdout


def test_a_protected_cluster_runs_its_first_job_after_at_most_six_commands(tmp_path: Path) -> None:
    script = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)[0]
    assert len(re.split(r"[;\n]", script.strip())) <= 6
    addresses = " ".join(f"127.0.0.1:{port}" for port in free_ports(3))
    output = run_in_shell(script.replace("init trial", f"init trial {addresses}"), tmp_path)
    assert "SUCCEEDED" in output
    assert "node 3 " in output


def test_dev_names_the_file_of_a_stale_workers_token(tmp_path: Path) -> None:
    ClusterDirectory(tmp_path).create(Plan(parse_nodes([f"127.0.0.1:{free_ports(1)[0]}"]), "default", ["shell"]))
    (file := tmp_path / "workers.env").write_text(f"RAFTSCHED_TOKEN={'w' * 32}\n")
    command = [
        "timeout",
        str(3 * DEADLINE_S),
        sys.executable,
        "-m",
        "raftsched",
        "dev",
        f"--data={tmp_path}",
        "--shell",
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.endswith(f"put a valid one into {file}\n")


@pytest.mark.soak
def test_dev_creates_a_protected_cluster_and_continues_it(tmp_path: Path) -> None:
    script = f"""
        raftsched dev --protected --nodes 1 --base-port {free_ports(1)[0]} --shell &
        until test -e raftsched-dev/node-1; do sleep 0.1; done
        set -a; . raftsched-dev/application.env; set +a
        raftsched job create shell.run --payload '{{"command": "true"}}' --queue shell --wait --timeout 1m
        RAFTSCHED_TOKEN= raftsched --json job list 2>&1 | grep UNAUTHENTICATED
    """
    assert "SUCCEEDED" in run_in_shell(script, tmp_path)
    token = ClusterDirectory(tmp_path / "raftsched-dev").token("admin")
    assert "SUCCEEDED" in run_in_shell(script.replace("--protected", ""), tmp_path)
    assert ClusterDirectory(tmp_path / "raftsched-dev").token("admin") == token


def commands_of(page: str) -> list[str]:
    """The lines of the page's shell blocks."""
    return [line.strip() for block in code_blocks(ROOT / "docs" / page, "sh") for line in block.splitlines()]


def test_the_units_that_the_page_on_deploying_installs_exist() -> None:
    units = re.findall(r"cluster/systemd/\S+", "\n".join(commands_of("deploying.md")))
    assert len(units) == 2
    assert all((ROOT / unit).is_file() for unit in units)


def test_an_application_runs_with_the_files_of_cluster_init(tmp_path: Path) -> None:
    """`raftsched dev` stands in for the nodes' units, and a background process for the worker's."""
    init, as_admin, status, check = (
        line for line in commands_of("deploying.md") if line.startswith(("raftsched ", "set -a"))
    )
    (tmp_path / "shop.py").write_text(code_blocks(ROOT / "docs" / "schedules.md", "python")[0])
    addresses = " ".join(f"127.0.0.1:{port}" for port in free_ports(3))
    init = init.replace("10.0.0.1 10.0.0.2 10.0.0.3", addresses).replace("/etc/raftsched", str(tmp_path))
    assert addresses in init
    operate = [*commands_of("schedules.md"), *(line for line in commands_of("on-call.md") if line != status)]
    script = f"""
        {init}
        cp production/certs/authority.pem .
        raftsched dev --data production &
        set -a; . production/application.env; set +a
        raftsched job list --timeout 1m
        raftsched worker shop:app &
        trap 'kill %2; wait %2; kill %1; wait' EXIT
        python -c 'import shop; shop.clean_up.send().result()'
        until raftsched job get shop.clean_up; do sleep 0.1; done
        {check.replace("mail:app", "shop:app")}
        {as_admin}
        until {status}; do sleep 0.1; done
    """
    output = run_in_shell("\n".join([script, *operate]).replace("--queue mail", "--queue default"), tmp_path)
    assert "0 would fail" in output
