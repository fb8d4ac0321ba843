"""The program that the suite runs, once for each language.

`PROGRAM worker` serves the queue "conformance" with four slots, until SIGTERM. GRACE_MS sets its grace period.
It prints `begin ID` when a handler starts. If the cluster rejects it, it prints `error REASON` and exits with 1.

| Handler | Payload | Behaviour |
|---|---|---|
| echo | bytes | returns the payload |
| zeros | a number | returns that many zero bytes |
| add | {"a", "b"} | returns {"sum"} |
| describe | | returns its idempotency key, attempt and token, separated by blanks |
| hold | a path | reports 3 of 10, "holding", until the file exists; prints `stopped ID REASON` if it is stopped |
| fail | plain, permanent, later, snooze or crash | fails in that way; the plain error's class is app.Declined |
| resume | | returns its last progress; without one, reports {"cursor": 7} and fails |
| follow | a step | returns that step's result and "!" |
| once | {"key", "ms", "failures"} | see below |

`once` claims the dedup key `key`, or its idempotency key if `key` is empty. The deduplicated work prints `effect KEY`,
sleeps for `ms`, and returns "LANGUAGE/TOKEN". The handler prints `saw KEY RESULT`, fails its first `failures` attempts,
and then returns the result.

In Go and TypeScript, `fail` also accepts "odd". The error then wraps a nil pointer (Go), or an error that has
"a-secret" in a property (TypeScript).

The programs in Go and TypeScript are clients too, and print `error REASON FIELD` when a call fails:

* `PROGRAM create NAME TIMEOUT_MS` creates a cron job, reads it back, and prints its id and name.
* `PROGRAM wait JOB_ID` waits for the job's result, and prints it.
* `PROGRAM tour NAMESPACE` makes each kind of call, and prints a line for each. It needs a worker.
"""
