"""Runs the programs of `tests/shop` against a cluster and a database server."""

import json
import os
import subprocess
from typing import Any

from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT, Process
from tests.mysql import MySql
from tests.postgres import Postgres
from tests.shop import MANAGE, SETTINGS
from tests.waiting import DEADLINE_S


def django_environment(
    server: Postgres | MySql, database: str, cluster: Cluster, database_keys: dict[str, Any], **raftsched: Any
) -> dict[str, str]:
    """Creates the Django shop's tables, and returns the environment variables that its processes need."""
    keys = server.django_keys(database) | database_keys
    setting = {"NODES": list(cluster.addresses.values()), **raftsched}
    environment = {**SETTINGS, "SHOP_DATABASE": json.dumps(keys), "SHOP_RAFTSCHED": json.dumps(setting)}
    migrate = [*MANAGE, "migrate", "--run-syncdb", "--verbosity=0"]
    subprocess.run(migrate, cwd=ROOT, env={**os.environ, **environment}, timeout=DEADLINE_S, check=True)
    return environment


def started(cluster: Cluster, name: str, command: list[str], environment: dict[str, str]) -> Process:
    """Starts a process that `cluster.close` will kill, and whose log is shown if the test fails."""
    process = cluster.workers[name] = Process(name, command, cluster.directory / "logs" / f"{name}.log", environment)
    process.start()
    return process
