"""Helpers that the state machine's tests share: a test node, command builders, invariant checks and random models."""
