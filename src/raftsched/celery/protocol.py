"""What a Celery worker and its helper process say to each other. Each side calls the other's methods by name.

| The worker calls                 | Meaning                                                                          |
|----------------------------------|----------------------------------------------------------------------------------|
| `configure(options, setup)`      | the first call                                                                   |
| `tasks(handlers)`                | the handlers of the application's tasks                                          |
| `schedule(names, schedules)`     | register these jobs, and pass on their ticks                                     |
| `resume(welcome, queues, leases)` | take over the session of a helper that has died, with these leases              |
| `take_ticks(takes)`              | whether to lease ticks: not during a shutdown or a reconnect                     |
| `serve(queues, concurrency)`     | lease from these queues, and pass on at most this many jobs at a time            |
| `read(leases)`                   | the worker has seen these jobs; the helper takes back those that it has not      |
| `claim(lease, key, revoke_key)`  | a process is idle: record the task's start in the cluster, and call `claimed`    |
| `start(lease, has_started)`      | the task goes to the pool; with False, it has not started after all              |
| `end(lease, outcome)`            | report this to the cluster, no later than any further claim                      |
| `listen(topics, cursor)`         | pass on these broadcasts                                                         |
| `publish(topic, data)`           | send a broadcast                                                                 |
| `sent(job, tick, outcome)`       | the response to `due`                                                            |
| `finish()`                       | no task runs any more: call `finished` once the cluster has all outcomes         |
| `close()`                        | the last call; without it, the helper takes the worker for dead                  |

| The helper calls                            | Meaning                                                        |
|---------------------------------------------|----------------------------------------------------------------|
| `session(welcome, cluster_id)`              | the further leases belong to this session                      |
| `part(lease, data)`                         | a piece of a large body, before `leased`; None drops them all  |
| `leased(lease, queue, payload, …)`          | a job has arrived; `Intake._on_leased` lists all the arguments |
| `claimed(lease, is_first, revoke)`          | the response to `claim`, with the value of the revoke's key    |
| `lost(lease)`, `cancelled(lease)`           | the lease has ended, or somebody has cancelled the execution   |
| `heard(received)`                           | the result of a poll for broadcasts                            |
| `due(job, tick)`                            | a schedule has ticked: send its entry's task                   |
| `finished()`                                | the response to `finish`                                       |
| `tick(tokens)`                              | comes often; the outcomes under all other tokens are confirmed |
| `log(logger, level, text)`, `failed(text)`  | a log record; the cluster has rejected the worker              |
"""

import pickle
import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Any, NamedTuple

# A job is a Celery message if its content type begins with this.
CONTENT_TYPE = "application/vnd.celery"
WORKER_LOST_CLASS = "billiard.exceptions.WorkerLostError"
# The first field of a requeued message, which counts its requeues.
REQUEUES_FIELD = "requeues"

# A worker that is blocked or frozen must not keep jobs from other workers. It ignores a job that it reads later than
# this after the helper has sent it, and the helper takes back a job that is unread after twice as long.
READ_WITHIN_S = 1.0

# An execution's id and a fencing token.
Lease = tuple[int, int]
# A method's name, and then its arguments.
Call = tuple[Any, ...]

_LENGTH = struct.Struct(">I")


class Setup(NamedTuple):
    """What the helper needs to know about its worker."""

    name: str
    # Whether the helper may lease jobs before the pool has a slot for them.
    leases_ahead: bool
    # The first path and the descriptor of its session record (client/worker/session_records.py), if it has one.
    record: tuple[str, int] | None


class End(IntEnum):
    """What becomes of a job when the Celery worker is done with it."""

    SUCCEEDED = 1
    DEAD_LETTER = 2
    CANCELLED = 3
    # It is leased again, and has used an attempt. So a task that keeps killing its process does not loop for ever.
    RETRIED = 4
    # It is leased again, and has used no attempt.
    RETURNED = 5
    # Like RETURNED, after a pause.
    POSTPONED = 6
    # The application has requeued it. After a pause, its job gets a new execution at the back of the queue.
    REQUEUED = 7
    # It has failed, and its retry is another execution.
    HANDED_OVER = 8


class Outcome(NamedTuple):
    """`text` is the job's result or error. `classes` names the error's class and its bases."""

    end: End
    text: str = ""
    classes: tuple[str, ...] = ()
    # For HANDED_OVER: the time until the retry is due, and its job; 0 if the task has sent none.
    delay_s: float = 0.0
    retry_job: int = 0


SUCCEEDED, CANCELLED, RETURNED = Outcome(End.SUCCEEDED), Outcome(End.CANCELLED), Outcome(End.RETURNED)


def frame(call: Call) -> bytes:
    content = pickle.dumps(call, pickle.HIGHEST_PROTOCOL)
    return _LENGTH.pack(len(content)) + content


class Frames:
    """Collects the bytes that arrive from the other process, and splits them into calls."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def read(self, data: bytes) -> Iterator[Call]:
        buffer = self._buffer
        buffer += data
        while len(buffer) >= _LENGTH.size and len(buffer) >= (end := _LENGTH.size + _LENGTH.unpack_from(buffer)[0]):
            content = buffer[_LENGTH.size : end]
            del buffer[:end]
            yield pickle.loads(content)
