"""Finds the programs outside Python that some tests need."""

import os
import shutil

import pytest


def require_program(name: str) -> str:
    """The program's path. Without the program, the test is skipped, or fails if CI is set."""
    path = shutil.which(name)
    if path is None:
        give_up = pytest.fail if os.environ.get("CI") else pytest.skip
        give_up(f"{name} is not installed; on Debian, .ci/tools installs it")
    return path
