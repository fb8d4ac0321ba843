"""Only nodes load NumPy, and they start none of its threads."""

import sys
from pathlib import Path

import pytest

from tests.released.releases import output_of

WITHOUT_NUMPY = """
import importlib, pkgutil, sys
sys.modules["numpy"] = None

import django
from django.conf import settings
settings.configure(INSTALLED_APPS=["raftsched.django"])
django.setup()

import raftsched.pytest_plugin
for package in ("raftsched.client", "raftsched.cli", "raftsched.outbox", "raftsched.django"):
    for found in pkgutil.walk_packages(importlib.import_module(package).__path__, package + "."):
        importlib.import_module(found.name)

from raftsched.cli.node.initial_tokens import initial_grant
initial_grant("first", {"role": "admin", "sha256": "0" * 64})
"""

# Prints how many threads the import of NumPy starts in a node, and exits before the node opens a port.
NODE = """
import os, sys
from raftsched.cli.main import main

class Watch:
    def find_spec(self, name, *_):
        if name == "numpy":
            sys.meta_path.remove(self)
            before = len(os.listdir("/proc/self/task"))
            import numpy
            print(len(os.listdir("/proc/self/task")) - before, flush=True)
            os._exit(0)

os.environ["OPENBLAS_NUM_THREADS"] = "4"
sys.meta_path.insert(0, Watch())
main(["node", "--id=1", "--listen=127.0.0.1:7400", "--insecure", "--data", sys.argv[1]])
"""


@pytest.mark.suite("long")
def test_clients_workers_and_commands_load_without_numpy() -> None:
    output_of(sys.executable, "-c", WITHOUT_NUMPY)


@pytest.mark.suite("long")
def test_a_node_starts_no_threads_for_linear_algebra(tmp_path: Path) -> None:
    assert output_of(sys.executable, "-c", NODE, tmp_path).strip() == "0"
