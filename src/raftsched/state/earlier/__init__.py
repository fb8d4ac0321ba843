"""The code of earlier cluster levels. A level selects which release's behaviour and formats a cluster uses.

During a rolling upgrade, this code must make exactly the same writes as the old releases. The golden logs in
`tests/released/`, which were recorded with those releases, check that. There are three ways in:

* `machine.py` gets each level's commands from `commands`, and one kind of queued work from `pause_migration`.
* `context.py` gets each level's classes from `components`, and its ready queues from `scheduler/migration.py`.
* `commands/set_level.py` starts and advances the migrations.

`scheduler/migration.py` also moves the backlog of levels 1 to 3 into level 4's ready queue. The stored forms of these
levels are in store/earlier/, because queries, which may not import this package, still read them.
"""
