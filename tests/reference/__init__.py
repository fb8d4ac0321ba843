"""Applies random operations to a model and to one real node, and compares them; see tests/README.md.

The model has no roles, rate limits, jitter, changes of schedule or calendars that move ticks, and checks a job's
place in its queue only with `fifo`. No job name moves between a step and a single job, and no declared job depends on a
step. Its one queue always has workers. Lost leases, and commands between the slices of a large spawn or cancel, are
left to the simulator. Named schedules have a model of their own, in `reminders/`.

Where the manual allows several outcomes, the model copies the node's choice:

* the order of the jobs of one command, and of ticks that become ready together;
* whether a due child still fires before a due tick replaces its parent;
* which due jobs fire now, since a node may defer firing while many executions are ready;
* when failures pace a handler or open a circuit breaker;
* which old jobs and executions retention removes.

To add a feature:

1. Write its behaviour, as the manual states it, in model.py or a module that extends it.
2. Draw a new setting in specs.py. Give a new call a function in operations.py, which covers all ways to address its
   jobs, and a row in `OPERATIONS`. List it in test_seeds.py, for a seed that draws it.
3. Name the feature in `_CHANCES` (trial.py), so that some seeds run without it.
4. Put a check that the comparison cannot make into rules.py, and the condition for a new reason of `why` in advice.py.
"""
