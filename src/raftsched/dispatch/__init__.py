"""The background loops that turn time, workers' credit and API calls into Raft commands, and the worker streams.

A loop only proposes; the state machine checks every command. A loop may therefore be late, repeat itself or die without
harm. The loops run on the core thread, which calls their `poll` methods. A worker's *credit* is the number of
executions that it asks for.

* When to fire due jobs: `fire_loop`, and `fire_ahead` during a backlog.
* Which node fires each shard: `leader_duties`.
* Serving the workers: `rounds`, with `merging` for their reports, `lease_planner` and `lease_pace` for their leases.
* Which worker gets an execution: `placement`, with `credit_split` for slot pools and `ejected_streams` for probes.
* How often workers should send, and how large batches are: `pacing`. Whether the node is overloaded: `load`.
* The workers' connections, on the event loop: `worker_stream`, `worker_messages`, `worker_hub`. They carry large
  payloads and results in `fragments`, and live output through `output_channel`.
* The leader's duties: `leader_duties` (deadlines), `tick_loop` (cron ticks), `reclaim_loop` (retention), `sweep_loop`,
  `bulk_loop`, `eviction_loop` (the size budget), `dead_letter_loop` (the age limit of dead letters).
* This node's commands that await their result: `pending`. Which of them may overtake others: `urgency`.
"""
