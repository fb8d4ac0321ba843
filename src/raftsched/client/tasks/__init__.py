"""Tasks: functions with typed arguments that run as jobs. Start at `task.py`.

* Arguments and results as JSON, and the refusal of wrong ones: `codec`. The call of the function in a worker: `body`.
* The way to the cluster: `sending`. The schedules that tasks carry: `schedules`. The keywords: `settings`.
"""
