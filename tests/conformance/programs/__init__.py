"""The program that the suite runs, once for each language.

`PROGRAM worker` serves the queue "conformance" with four slots, until SIGTERM. Its grace is GRACE_MS milliseconds.
It prints `begin ID` when a handler begins. If the cluster refuses it, it prints `error REASON` and exits with 1.

| Handler | Payload | Behaviour |
|---|---|---|
| echo | bytes | returns the payload |
| zeros | a number | returns so many bytes |
| add | {"a", "b"} | returns {"sum"} |
| describe | | returns its idempotency key, attempt and token, separated by blanks |
| hold | a path | reports 3 of 10, "holding", until the file exists; prints `stopped ID REASON` if it is stopped |
| fail | plain, permanent, later, snooze or crash | fails in that way; the plain error's class is app.Declined |
| resume | | returns its last progress; without one, reports {"cursor": 7} and fails |
| follow | a step | returns that step's result and "!" |
| once | {"key", "ms", "failures"} | see below |

`once` claims the key, or else its idempotency key. The work prints `effect KEY`, takes `ms`, and gives
"LANGUAGE/TOKEN". The handler prints `saw KEY RESULT`, fails its first attempts, and then returns the result.

In Go and TypeScript, `fail` also takes "odd". Its error wraps a nil pointer, or an error with "a-secret" in a property.

The programs in Go and TypeScript are clients too, and print `error REASON FIELD` when a call fails:

* `PROGRAM create NAME TIMEOUT_MS` creates a cron job, reads it back, and prints its id and name.
* `PROGRAM wait JOB_ID` waits for the job's result, and prints it.
* `PROGRAM tour NAMESPACE` makes each kind of call, and prints a line for each. It needs a worker.
"""
