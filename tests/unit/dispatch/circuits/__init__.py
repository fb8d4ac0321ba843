"""Tests of state/rules/circuits/, which need the lease planner."""
