"""Records about jobs that many other rules read.

* `lookup` finds a job by id. `completed_pause` stores the pause of a COMPLETED job.
* `declarations` stores which resources are managed by name. `bulk_actions` reads stored bulk actions.
* `operation_queue` stores and schedules the operations that visit every step of a workflow.
"""
