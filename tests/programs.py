"""Finds the programs outside Python that some tests need."""

import shutil

import pytest

# Whether the running test belongs to the short suite. skips.py sets it before each test.
is_in_short_suite = False


def require_program(name: str, advice: str = "on Debian, .ci/tools installs it") -> str:
    """Returns the program's path. Skips the test if the program is not on PATH."""
    if is_in_short_suite:
        pytest.fail(f"the short suite needs only Python, but this test needs {name}; mark it with another suite")
    path = shutil.which(name)
    if path is None:
        pytest.skip(f"{name} is not installed; {advice}")
    return path
