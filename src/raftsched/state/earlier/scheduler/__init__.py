"""The scheduler of levels 1 to 3. It follows the rules of ../round_robin/, with another order and stored form.

* `ready.py` is the entry point, and stores ranges of ids by lane. `mixed_lanes.py` stores many lanes in one row.
* `round_robin.py` decides how many executions each lane gives, and `selection.py` reads their ids.
* `lanes.py` and `lane_trees.py` index the lanes that are not throttled. A lane's key begins with the keys of its queue,
  priority and tenant queue (store/queues/lane_keys.py); the code calls each of these keys a *prefix*.
* A worker group that cannot run everything in its queue sees only its own lanes (`worker_group_lanes.py`), and has its
  own cursors (`worker_group_cursors.py`).
* `migration.py` joins this scheduler to that one, and moves the backlog there at level 4.
"""
