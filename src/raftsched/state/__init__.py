"""The deterministic state machine that Raft replicates. It makes every decision about jobs.

Start at `machine.py`, which applies log entries. `commands/` has a function for each command, and `rules/` the logic
that commands share. `scheduler/` decides which ready executions are leased next, and `memory/` has the other in-memory
indexes. `queries/` has the reads.
"""
