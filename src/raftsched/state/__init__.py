"""The deterministic state machine that Raft replicates. It makes every decision about jobs.

Start at `machine.py`, which applies log entries. `commands/` has a function for each command, `rules/` the logic that
commands share, `memory/` the in-memory indexes, `queries/` the reads, and `earlier/` the behaviour of older cluster
levels.
"""
