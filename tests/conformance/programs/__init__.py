"""The program that the suite runs, once for each language. It is a worker and a client.

When the SDK returns a typed error, the program prints `error REASON FIELD`. Any error makes it exit with 1. The SDK's
log goes to stderr.

## The worker

`PROGRAM worker` serves a queue until SIGTERM. It prints `begin ID` when a handler starts.

| Variable | Sets | Default |
|---|---|---|
| QUEUE | the queue | conformance |
| NAMESPACE | the namespace to serve | the SDK's |
| SLOTS | the concurrency; 0 leaves it to the SDK | 4 |
| GRACE_MS | the grace period | 60000 |
| STUCK_AFTER_MS | the time after which a stopped handler counts as stuck | the SDK's |
| NEEDS | the file without which `need` fails | |
| TYPED | makes `add` a task in Python, whose plain handlers decode nothing | off |

| Handler | Payload | Behaviour |
|---|---|---|
| echo | bytes | returns the payload |
| zeros | a number | returns that many zero bytes |
| add | {"a", "b"} | returns {"sum"} |
| describe | | returns its idempotency key, attempt and token, separated by blanks |
| tenant | | returns its tenant, as text |
| need | | fails at once unless the file NEEDS exists |
| sleep | a number | waits for that many ms, without blocking others |
| hold | a path | reports 3 of 10, "holding", until the file exists; prints `stopped ID REASON` if it is stopped |
| fail | plain, permanent, later, snooze, crash, odd, derived or leak | fails in that way; see below |
| resume | | returns its last progress; without one, reports {"cursor": 7} and fails |
| follow | a step | returns that step's result and "!" |
| once | {"key", "ms", "failures"} | see below |
| compute | a number | yields to the event loop once, if there is one; then spins for that many ms without yielding |
| block | a path | does not yield, and ignores being stopped, until the file exists |
| hang | | waits forever without blocking others, and ignores being stopped |
| linger | a path | like `hang`, but only until the file exists |
| long | {"stops", "then"} | see below |
| write, write.keep | {"parts", "gate", "last", "then"} | writes output; see below |
| consume | bytes | copies its payload, destroys the original, and returns the copy; see below |
| flow | {"script", "pad"} | runs a list of actions, and returns the strings that they have noted; see below |
| register | | adds a handler "late" to its running worker; returns "refused" if that throws or panics, or "accepted" |

`fail` always has "declined" in its error:

* plain: the error's class is app.Declined.
* odd: the error wraps a nil pointer (Go), or an error that has "a-secret" in a property (Python and TypeScript).
* derived: the error's type is CardDeclined, and the program gives it no explicit class name. It extends (in Go: wraps)
  the type PaymentError.
* leak: the message is "declined: " and the value of RAFTSCHED_TOKEN.

`once` claims the dedup key `key`, or its idempotency key if `key` is empty. The deduplicated work prints `effect KEY`,
sleeps for `ms`, and returns "LANGUAGE/TOKEN". The handler prints `saw KEY RESULT`, fails its first `failures` attempts,
and then returns the result.

`long` counts the stops that it has outlived. N is its last progress, or 0. If N equals `stops`, it returns N. Otherwise
it reports the progress N, waits until its worker is draining, and prints `draining ID`. If `then` is "yield", it then
reports N + 1 and snoozes for 1 ms. Otherwise it waits until it is stopped, prints `stopped ID REASON`, cleans up for
50 ms, reports N + 1, and ends as `then` says: "return", "raise" (a permanent error) or "snooze" (for 60 s).

`write` writes each of its `parts` to its output, and prints `wrote ID`. It lingers until the file `gate` exists, if it
has one. It then writes `last`, and ends as `then` says: "return", "fail" or "snooze". `write.keep` keeps the output of
a success. With "blocks", the TypeScript handler blocks its event loop instead of lingering.

`consume` does the worst that its language allows: Go overwrites the slice up to its capacity, and TypeScript transfers
the underlying ArrayBuffer. Python's bytes cannot be changed.

An action of `flow` has "do", "name" and the fields below. With "catch", the script continues after any error, and notes
"timeout", "child failed" or "caught". `effect NAME` is printed by a step's work, by reading a spawn's list, and by
"drain". An error is noted as "declined" if it contains that word.

| Action | Behaviour | Notes |
|---|---|---|
| note | | the name |
| fail, retry | fails permanently with "declined"; fails the first attempt | |
| spawn | spawns a `flow` with "pad" more bytes for "each" action; with "breaks", the list then fails | the count |
| wait, signal | waits for the children, "fast" or not; or for a signal, with a timeout of "ms" | the signal's value |
| results, failed, cancel | uses the latest spawn | the children's notes; "POSITION ERROR" |
| step | runs "each" action in a step that returns its name | the step's result |
| send | signals the "job", with the name and "!" as the value | |
| drain | waits until the worker is draining | |
| workflow | creates the step "first" and its error step, from "each" action | the error step's job id |
| upstreams | | "STEP ERROR" for each |

The scenarios of the journal protocol, including sleeps and a step's retry policy, use a second program, which
`flows.py` describes.

## The client

* `PROGRAM create NAME TIMEOUT_MS` creates a cron job, reads it back, and prints its id and name.
* `PROGRAM wait JOB_ID` waits for the job's result, and prints it, or `removed` if it is no longer stored.
* `PROGRAM tour NAMESPACE` makes each kind of call, and prints a line for each. It needs a worker.
* `PROGRAM keys NAMESPACE` sends the task "hold" to the queue "keys", with a job key that is the payload's first letter.
  `test_job_keys.py` lists the calls and what they print.
* `PROGRAM schedules NAMESPACE START` changes named schedules of the task "add", whose queue has the namespace's name.
  START is a Unix time. `test_schedules.py` lists the calls and what they print.
* `PROGRAM fax QUEUE PATH` sends "hold" with `fifo`, `at_most_once` and a 10-minute grace time, and prints the id.
* `PROGRAM list` prints the id of each job, one per line.
* `PROGRAM calls TIMEOUT_MS` makes one call for each line of stdin, with one client, and prints one line for it at once.
  After a failed call it prints a line that begins with `error`, and continues.

  | Line, as JSON | Call | Prints |
  |---|---|---|
  | {"send": HANDLER, "queue", "kind", "value"} | creates a job for now, with the value as payload | the job's id |
  | {"read": "JOB_ID", "kind"} | waits for the job's result, and reads it as that kind | {"value"} |

* `PROGRAM misspell job|client|worker` passes the unknown option `colour` to a create of "echo", to a new client or to
  a new worker, and prints `accepted` if nothing is thrown. Go lacks this command: the suite asks its compiler instead.

With the variable AS_TASK, `create` and `calls` in Python use the client through which tasks send their jobs.

## Values

A "value" above and below is a JSON notation. The program converts it to and from the native type of its kind.

| Kind | Notation | Python | Go | TypeScript |
|---|---|---|---|---|
| text | a string | str | string | `text` |
| bytes | a string of hex digits | bytes | []byte | `bytes` |
| json | the value itself | Any | any | `json()` |
| record | {"name": a string, "data": hex digits} | a dict | a struct with []byte | an object with a Uint8Array |

The worker has three more handlers for each kind:

| Handler | Payload | Behaviour |
|---|---|---|
| take.KIND | a native value | returns {"value"} |
| give.KIND | {"value"} | returns the native value |
| keep.KIND | {"key", "value"} | deduplicates work that returns the native value; returns {"value"} of what it got |
"""
