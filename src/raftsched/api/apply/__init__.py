"""Declarative create-or-update by name, behind `raftsched apply` and calls such as EnsureJob.

A request lists the desired resources: jobs, workflows, calendars and limits. Each is compared with the stored state,
which gives a plan: create it, update it, replace it by a new job or workflow (its *successor*), or leave it unchanged.
A request may name an *application*, which then owns the listed resources. Such a request may also *prune*, which
removes the resources that the application owns but no longer lists.

`service.py` receives the request, `resources.py` plans it, `stages.py` orders the changes, and `rollout.py` submits
them. The state machine retires the replaced and pruned jobs, in `state/rules/replacement/`.

`task_schedules.py` uses the same rollout for the schedules of tasks.
"""
