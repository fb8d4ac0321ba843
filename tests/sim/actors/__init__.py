"""Simulated clients, operators and workers."""
