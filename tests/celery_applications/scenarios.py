"""The faults. Each function submits one workflow, disturbs it, and releases its long steps."""

import os
from collections.abc import Callable
from contextlib import ExitStack

from bench.compare.servers import Redis
from tests.celery_applications.application import Application
from tests.celery_applications.brokers import Broker
from tests.celery_applications.workflow import LONG_STEPS, QUICK_STEPS, Workflow
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import sleep_while

Scenario = Callable[[Application, Broker, Workflow], None]

# This is longer than a session's time to live.
_GAP_S = 16.0
_RECONNECT_S = 5.0


def busy_machine(application: Application, _: Broker, workflow: Workflow) -> None:
    """An endless loop competes for each core, from the application's first send to the workflow's end."""
    with ExitStack() as stack:
        for _core in os.sched_getaffinity(0):
            loop = Process("loop", ["sh", "-c", "while :; do :; done"], workflow.directory / "loops.log", {})
            stack.callback(loop.kill)
            loop.start()
        workflow.release(*LONG_STEPS)
        application.submit(workflow)
        application.wait(lambda: application.has_ended(workflow), "the workflow ends")


def killed_leader(application: Application, broker: Broker, workflow: Workflow) -> None:
    """The long steps end during the election, and the leader stays dead until the workflow has ended."""
    assert isinstance(broker.server, Cluster)
    _run_to_long_steps(application, workflow)
    leader = broker.server.nodes[broker.server.leader()]
    leader.kill()
    workflow.release(*LONG_STEPS)
    application.wait(lambda: application.has_ended(workflow), "the workflow ends")
    leader.start()
    broker.server.wait_serving()


def network_gap(application: Application, broker: Broker, workflow: Workflow) -> None:
    """No traffic reaches the broker or leaves it. One long step ends during the gap, and the other outlasts it."""
    _run_to_long_steps(application, workflow)
    broker.routes.cut()
    workflow.release(LONG_STEPS[0])
    sleep_while("the network is down", _GAP_S)
    broker.routes.heal()
    sleep_while("the worker reconnects with a running task", _RECONNECT_S)
    workflow.release(LONG_STEPS[1])


def killed_worker(application: Application, broker: Broker, workflow: Workflow) -> None:
    """The worker dies with all its processes during the long steps, and is restarted."""
    _run_to_long_steps(application, workflow)
    application.kill_worker()
    if isinstance(broker.server, Redis):
        # Both applications have Redis redeliver a message only after a day. This backdates the deliveries.
        broker.server.run_query("ZUNIONSTORE", "unacked_index", "1", "unacked_index", "WEIGHTS", "0")
    workflow.release(*LONG_STEPS)
    application.start_worker()
    application.recover(workflow)


SCENARIOS: dict[str, Scenario] = {
    one.__name__: one for one in (busy_machine, killed_leader, network_gap, killed_worker)
}


def _run_to_long_steps(application: Application, workflow: Workflow) -> None:
    application.submit(workflow)
    application.wait(
        lambda: workflow.has_started(*LONG_STEPS) and application.succeeded_steps(workflow) >= set(QUICK_STEPS),
        "only the long steps run",
    )
