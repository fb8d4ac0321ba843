"""Pytest marks that run a test on both firing paths, which must agree: in batches, and through `fire_singly`."""

import pytest

on_both_paths = pytest.mark.usefixtures("firing_path")
# Runs a test on the usual path only. For tests that count a batch's rows, need more jobs than one command fires singly,
# or take seconds.
on_usual_path = pytest.mark.parametrize("firing_path", ["usual"], indirect=True)
