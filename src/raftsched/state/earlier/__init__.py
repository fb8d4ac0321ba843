"""Code that only cluster levels 1 and 2 run. A level selects which release's behaviour and formats a cluster uses.

During a rolling upgrade, this code must make exactly the same writes as the old releases. The golden logs in
`tests/released/`, which were recorded with those releases, check that. These modules call it:

* `commands/table.py` selects the commands of `firing` (which uses `due_order`) and `ensure`.
* `context.py` selects the subclasses in `executions`, `feed` and `names`.
* `context.py` also builds the ready queues from `scheduler/migration.py`, which serves all levels.
* `commands/set_level.py` calls `retirements` once, when the cluster reaches level 3.

Code that reads old rows, and migrations that continue at level 3, are not here but beside the current code of their
feature.
"""
