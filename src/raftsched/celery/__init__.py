"""Makes a cluster the broker and result backend of an unchanged Celery application; see docs/from-celery.md.

    broker_url = "raftsched://a:7100/b:7100/c:7100"

A task's message is a job, whose handler is the task's name. Remote control and events are broadcasts, which stay out of
the Raft log. Retries, chains and chords remain Celery's own, with the application's result backend.

| Runs in         | File                  | Job                                                                  |
|-----------------|-----------------------|----------------------------------------------------------------------|
| every process   | `transport.py`        | kombu's interface: routing, and consumers                            |
|                 | `broker.py`           | the calls to the cluster                                             |
|                 | `options.py`          | the URL, the transport options, and the names of queues and handlers |
|                 | `jobs.py`             | the request that creates a message's job                             |
|                 | `sends.py`            | the request ids that keep a tick or a chord from being sent twice    |
|                 | `messages.py`         | a message as a payload                                               |
|                 | `large_values.py`     | a message or a result that is split over several keys                |
|                 | `large_messages.py`   | sending a message whose body no payload can hold                     |
|                 | `body_registry.py`    | the records by which such bodies are deleted again                   |
|                 | `bindings.py`         | the bindings of queues to exchanges, which the cluster keeps         |
|                 | `broadcasts.py`       | listening for control commands, their replies and events             |
|                 | `revokes.py`          | the stored form of a revoke                                          |
|                 | `refusals.py`         | the releases and settings that are refused                           |
|                 | `joining.py`          | finding the workers and beats that use the transport                 |
|                 | `sender_internals.py` | the undocumented parts of Celery that every process needs            |
|                 | `results/`            | the result backend                                                   |
|                 | `beat/names.py`       | the names of schedules, of their queue, and of beat's lease          |
| `celery worker` | `bootstep.py`         | joining the worker's start, event loop and shutdown                  |
|                 | `internals.py`        | all other use of Celery's undocumented parts                         |
|                 | `intake.py`           | the way of a job from its lease to the pool, and its outcome         |
|                 | `failures.py`         | a task's error as its job's outcome                                  |
|                 | `helper.py`           | starting the helper process; `protocol.py` has what the two say      |
|                 | `beat/entries.py`     | reading `beat_schedule`, and sending the task of a tick              |
|                 | `beat/translation.py` | Celery's schedules as the cluster's                                  |
| the helper      | `helper_process/`     | the session, the leases, large bodies, and the relay of broadcasts   |
|                 | `beat/ticks.py`       | registering the schedules, and taking their ticks                    |
| `celery beat`   | `beat/service.py`     | sending only under the lease, and only what has no schedule          |
|                 | `beat/gaps.py`        | the runs that an entry's schedule does not cover                     |
|                 | `beat/lease.py`       | competing for that lease                                             |
|                 | `beat/beat_ticks.py`  | taking ticks as a worker does                                        |

kombu learns the URL scheme from `src/_raftsched_kombu.py`, which lies outside the package.

The *helper process* is a child of the Celery worker that runs an ordinary `App`. Celery's own process cannot: it
forks at any time, which gRPC does not survive, and its solo and gevent pools would block the heartbeats.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from raftsched.common import system
from raftsched.common.installation import needing_extra

if TYPE_CHECKING:
    from raftsched.celery.results.backend import Backend
    from raftsched.celery.transport import Transport

__all__ = ["Backend", "Transport"]
_MODULES = {"Backend": "results.backend", "Transport": "transport"}


def __getattr__(name: str) -> Any:
    """The import is lazy, so that the helper process starts without Celery."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    # This is part of a first send, which a program may end with an alarm, and then repeat.
    with system.signals_deferred(), needing_extra("The Celery transport", "celery"):
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
