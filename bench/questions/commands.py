"""Measures the elapsed time of the commands that read, and what they cost the node."""

import os
import subprocess
import sys
import time
from typing import Any

from bench.questions.node import Node

UNFILTERED = (
    "cluster status",
    "job list",
    "job list --sort newest",
    "job list --sort next_run",
    "job get customer-17",
    "job history customer-17",
    "why customer-17",
    "execution list",
    "dead-letter list",
    "failures",
    "tasks",
    "hosts --host-jobs",
    "queue list",
    "queue get default",
    "queue workers",
    "schedule load",
    "schedule clock-changes",
    "workflow list",
    "alert list",
    "audit",
    "backfill list customer-17",
    "bulk list",
    "calendar list",
    "limit list",
)
# Searches, and a complete listing.
OTHERS = (
    "job list --state paused",
    "job list --last failed",
    "job list --search customer-999999",
    "job list --label team=none",
    "job list --arg customer=17",
    "job pause --label team=team-1 --dry-run",
    "hosts",
)


def _one(node: Node, command: str, limit_s: float) -> dict[str, Any]:
    line = [sys.executable, "-m", "raftsched.cli.main", "--node", node.cluster.addresses[1], *command.split()]
    began, before = time.monotonic(), node.cpu_s()
    try:
        environment = {**os.environ, **node.clock.environment}
        done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=limit_s, check=False)
    except subprocess.TimeoutExpired:
        code, error = None, ""
    else:
        # `hosts` exits with 1 because the hosts have no workers, and prints its table.
        code, error = done.returncode, done.stderr.strip() if done.returncode and not done.stdout else ""
    return {
        "unfiltered": command in UNFILTERED,
        "elapsed_s": round(time.monotonic() - began, 2),
        "node_cpu_s": round(node.cpu_s() - before, 3),
        "stopped": code is None,
        "exit_code": code,
        "error": error,
    }


def measure(node: Node, limit_s: float) -> dict[str, dict[str, Any]]:
    return {command: _one(node, command, limit_s) for command in (*UNFILTERED, *OTHERS)}
