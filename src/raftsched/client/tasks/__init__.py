"""Tasks: functions with typed arguments that run as jobs. Start at `task.py`.

* `app`: the `@app.task` decorator. `settings`: its keyword arguments.
* `codec`: validates arguments and results, and converts them to and from JSON. `json_type` checks that a value arrives
  equal, with the help of `differences`, `layout` and `traits`. `advice` words the refusals.
* `shapes`: carries the classes of a value that has no annotation, for steps and for `signal_values`.
* `body`: calls the task's function in a worker. `limits`: the settings that a worker enforces on every job.
* `sending`: delivers a task's jobs to the cluster.
* `schedules`: registers the recurring jobs of tasks with `cron` or `every`. `names` has the packages of tasks,
  and puts their names into errors.
"""
