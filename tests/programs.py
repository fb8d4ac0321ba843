"""Finds the programs outside Python that some tests need."""

import shutil

import pytest


def require_program(name: str, advice: str = "on Debian, .ci/tools installs it") -> str:
    """Returns the program's path. Skips the test if the program is not on PATH."""
    path = shutil.which(name)
    if path is None:
        pytest.skip(f"{name} is not installed; {advice}")
    return path
