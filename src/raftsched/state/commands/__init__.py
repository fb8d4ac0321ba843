"""The commands of the state machine. Each module validates and applies one command, or a few related ones.

`table.py` maps each command to its `apply_…` function. Such a function validates before it writes: if it raises one of
the errors in its docstring, the state is unchanged, and the proposer gets the error as the result `Rejected`. The
exception is SetLevel's OtherFormat, which stops the node.

Some module names need a hint. `deadlines` expires worker sessions and run timeouts. `acknowledge` and `fail` record
workers' reports. `retention` removes old history, and `sweep` removes unused profiles, schedules and names. `restamp`
moves jobs to ticks that were recomputed after a calendar or time zone changed. `rewind/` repairs stored times after the
clock was set back.
"""
