"""A forked test process opens its own LocalCluster, whatever its parent has done with one."""

import subprocess
import sys

import pytest

from tests.waiting import DEADLINE_S

PROGRAM = f"""
import os, signal
from raftsched.testing import LocalCluster

def search():
    with LocalCluster() as cluster:
        job = cluster.client.create("ship", payload=b"order 4711", delay=60)
        assert [found.id for found in cluster.client.list(text="4711")] == [job.id]

search()
if os.fork() == 0:
    signal.alarm({int(DEADLINE_S)})
    search()
    os._exit(0)
assert os.wait()[1] == 0
"""


@pytest.mark.suite("long")
def test_a_forked_process_searches_in_payloads_after_its_parent() -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], check=True)
