"""Code that only cluster levels 1 to 3 run. A level selects which release's behaviour and formats a cluster uses.

During a rolling upgrade, this code must make exactly the same writes as the old releases. The golden logs in
`tests/released/`, which were recorded with those releases, check that. These modules call it:

* `commands/table.py` selects the commands: `fire` and `firing`, `lease`, `acknowledge`, `fail`, `ensure` and
  `retention`.
* `context.py` selects the classes in `executions`, `feed`, `interning`, `names` and `scheduler/`.
* `commands/set_level.py` calls `retirements` once, when the cluster reaches level 3.

`scheduler/migration.py` also moves the backlog of these levels into level 4's ready queue. The stored forms of these
levels are in store/earlier/, because queries, which may not import this package, still read them.
"""
