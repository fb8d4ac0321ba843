"""Support for testing applications: a real node in the test's process, with a clock that the test controls.

`cluster.py` is the API that tests use. `node.py` runs the node, and `channel.py` carries the clients' calls to it.
`work_loop.py` picks the next worker and advances the clock, `worker_session.py` leases executions for one worker, and
`attempts.py` calls the handlers. `real_time.py` keeps their timers running under freezegun. `checks.py` checks flows.
"""

from raftsched.common.installation import require_server

require_server("raftsched.testing")

from raftsched.client.worker.flow_check import FlowCheck, FlowProblem  # noqa: E402
from raftsched.testing.attempts import HandlerFailed, Ran  # noqa: E402
from raftsched.testing.cluster import LocalCluster  # noqa: E402

__all__ = ["FlowCheck", "FlowProblem", "HandlerFailed", "LocalCluster", "Ran"]
