"""The shipped systemd units let nodes and workers stop gracefully, and produce the logs that the manual searches."""

import tomllib
from collections.abc import Mapping
from configparser import ConfigParser
from pathlib import Path

from raftsched.cli.setup.addresses import parse_nodes
from raftsched.cli.setup.directory import ClusterDirectory, Plan

UNITS = Path(__file__).parents[4] / "cluster" / "systemd"


def service(name: str) -> Mapping[str, str]:
    # systemd allows a key such as EnvironmentFile several times.
    unit = ConfigParser(interpolation=None, strict=False)
    unit.read(UNITS / name)
    return unit["Service"]


def test_sigterm_does_not_reach_the_child_processes_of_handlers() -> None:
    # systemd's default sends SIGTERM to every process of the service.
    assert service("raftsched-worker@.service").get("KillMode") == "mixed"


def test_a_worker_outlives_a_handler_process_that_runs_out_of_memory() -> None:
    # systemd's default stops the whole service.
    assert service("raftsched-worker@.service").get("OOMPolicy") == "continue"


def test_an_execution_is_followed_through_the_logs_of_nodes_and_workers_alike(tmp_path: Path) -> None:
    # The search command in the manual reads JSON lines, and ignores all others.
    assert "--log-format json" in service("raftsched-worker@.service")["ExecStart"]
    files = ClusterDirectory(tmp_path)
    files.create(Plan(parse_nodes(["10.0.0.1"]), "default", ["default"]))
    assert tomllib.loads(files.settings_file(1).read_text())["log_format"] == "json"
