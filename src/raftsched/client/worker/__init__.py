"""The worker runtime: leases executions over gRPC streams, runs their handlers and reports the results.

Start reading at `app.py` (the public `App`), then `link.py`, which coordinates the rest. Worker state belongs to one
asyncio event loop unless a class says otherwise. A *slot* is the capacity to run one handler; a *block* is the
executions of one `LeaseBatch` message, which share a fencing token.

* Connections, heartbeats and leases: `streams`, `exchanges`, `session`, `leases`.
* Flow control, that is, how much work to request: `credit`, `stalls`.
* Calling handlers: `runners`, `handlers`, `signatures`, `threads`, `processes`, `recycling`, `interrupts`.
* The nodes, credentials and namespace that a child process gets from its worker: `inheritance`.
* Detecting run timeouts, stuck handlers and a blocked event loop: `watchdog`, `loop_watch`, `standby`.
* Sending results: `ack_buffer`. Claiming starts: `start_claims`, `own_starts`.
* Ending the sessions of dead workers on this host: `session_records`, `recording`.
* Application code that runs around handlers: `middleware`, `hooks`.
* Capturing a handler's output: `output`. Logging and reporting failures: `failures`, `logs`, `sentry`.
* Checking new code against unfinished flows: `flow_check`, `dry_run`.
"""

from raftsched.client.worker.app import App, Worker, WorkerStats

__all__ = ["App", "Worker", "WorkerStats"]
