"""Marks that run tests of firing on both paths, which must agree: in batches, and through `fire_singly`."""

import pytest

on_both_paths = pytest.mark.usefixtures("firing_path")
# Exempts a test that counts a batch's rows, needs more jobs than one command fires singly, or takes seconds.
on_usual_path = pytest.mark.parametrize("firing_path", ["usual"], indirect=True)
