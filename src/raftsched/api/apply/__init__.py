"""Declarative create-or-update by name, behind `raftsched apply` and the Ensure calls.

A request lists the desired resources: jobs, workflows, calendars and limits. Each is compared with the stored state,
which gives a plan: create it, update it, replace it by a successor, or leave it unchanged. A request may also prune,
which removes the resources that its application owns but no longer lists.

`service.py` receives the request, `resources.py` plans it, `stages.py` orders the changes, and `rollout.py` submits
them. The state machine retires the replaced and pruned jobs, in `state/rules/replacement/`.
"""
