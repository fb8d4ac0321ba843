"""Code that only levels 1 and 2 run. It must keep making the same writes, which the golden logs check.

* `commands/table.py` picks the commands of `firing` (with `due_order`) and `ensure`.
* `context.py` picks the subclasses of `executions`, `feed` and `names`.
* `commands/set_level.py` calls `drains` once, at the rise to level 3.

Readers of old rows, and migrations that go on at level 3, stay with their subjects.
"""
