"""Makes a cluster Celery's result backend. It needs cluster level 6, and works with any broker.

| File          | Job                                                                             |
|---------------|---------------------------------------------------------------------------------|
| `backend.py`  | Celery's interface: states, results and saved groups                            |
| `store.py`    | the cluster, the keys and the values that hold them                             |
| `deferred.py` | the writes for which nobody waits: progress, and the states of revoked ids      |
| `fences.py`   | keeping such progress from replacing the state of a killed task                 |
| `waiting.py`  | waiting for keys to change, with a timeout and through an outage                |
| `chords.py`   | a chord as a set, whose completing member sends the callback                    |
| `rpc.py`      | `rpc://` with a raftsched broker                                                |

Every `delay()` builds the backend, so these files import only what a first send may; see test_first_send.py.
"""
