"""Support for the tests of applications: a real node in the test's process, with a clock that the test moves.

`cluster.py` is the test's side. `node.py` runs the engine, and `channel.py` carries the clients' calls to it.
`work_loop.py` decides which worker runs next and where the clock stops, `worker_session.py` is a worker's session, and
`attempts.py` calls the handlers.
"""

from raftsched.testing.attempts import HandlerFailed, Ran
from raftsched.testing.cluster import LocalCluster

__all__ = ["HandlerFailed", "LocalCluster", "Ran"]
