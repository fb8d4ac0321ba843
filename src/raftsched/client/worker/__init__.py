"""The worker: leases executions over streams, runs their handlers and reports the results. Start at `app.py`.

* The work that it asks for: `credit`, `link`; `stalls` gives work back. The sending of results: `outbox`.
* The call of a handler: `runners`, `signatures`, `threads`, `processes`. Heartbeats and lost leases: `session`.
* The application's own code around handlers: `middleware`, `hooks`.
* The lines that an attempt keeps: `output`. The news of a failure: `failures`, `logs`, `sentry`.
"""

from raftsched.client.worker.app import Worker, WorkerStats

__all__ = ["Worker", "WorkerStats"]
