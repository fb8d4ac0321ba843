"""Reads a text as `raftsched apply` would, without a cluster."""

import tempfile
from pathlib import Path
from typing import Any

import click
import pytest

from raftsched.cli.apply.manifest import Manifest
from raftsched.cli.parsing import input_warnings
from raftsched.cli.printing.exit_codes import Failure

JOB = "jobs:\n  a:\n    handler: h\n    every: 5m\n"


def read(text: str, suffix: str = ".yaml") -> tuple[list[Any], list[str]]:
    """Returns the resources and the warnings."""
    with tempfile.TemporaryDirectory() as directory, click.Context(click.Command("apply")) as context:
        file = Path(directory, f"f{suffix}")
        file.write_text(text, encoding="utf-8")
        return Manifest([file]).resources, list(context.meta.get(input_warnings.__name__, ()))


def quietly(text: str, suffix: str = ".yaml") -> list[Any]:
    """Returns the resources, and asserts that there is no warning."""
    resources, warnings = read(text, suffix)
    assert warnings == []
    return resources


def refusal(text: str, suffix: str = ".yaml") -> str:
    """Returns the error message, starting at the line number."""
    with pytest.raises(Failure) as caught:
        read(text, suffix)
    return caught.value.message.partition(f"f{suffix}:")[2].strip()
