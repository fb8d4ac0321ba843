"""A node's limit on open files."""

import subprocess
import sys

PROGRAM = """
import resource
from raftsched.node.open_files import raise_open_files_limit
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 500))
print(raise_open_files_limit(), *resource.getrlimit(resource.RLIMIT_NOFILE))
"""


def test_the_soft_limit_rises_to_the_hard_limit() -> None:
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "500 500 500\n"
