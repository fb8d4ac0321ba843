"""Makes a cluster Celery's result backend. It works with any broker.

| File            | Job                                                                           |
|-----------------|-------------------------------------------------------------------------------|
| `backend.py`    | Celery's interface: states, results and saved groups                          |
| `store.py`      | the cluster, the keys and the values that hold them                           |
| `progress.py`   | the states that a running task reports about itself                           |
| `deferred.py`   | the writes for which nobody waits: some progress, and states of revoked ids   |
| `waiting.py`    | waiting for keys to change, with a timeout and through an outage              |
| `callbacks.py`  | fetching the results that have a callback of `then`                           |
| `read_ahead.py` | reading the states of a group in a few calls                                  |
| `chords.py`     | a chord as a set, whose completing member sends the callback                  |
| `rpc.py`        | `rpc://` with a raftsched broker                                              |

Every `delay()` builds the backend, so these files import only what a first send may; see test_first_send.py.
"""
