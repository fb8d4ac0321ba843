"""Celery's best-known failures do not occur. The numbers are those of issues in celery/celery."""

import itertools
import os
import shutil
import signal
import time
from pathlib import Path

import pytest
from celery import chain, chord, states
from celery.exceptions import ChordError, OperationalError, WorkerLostError

from raftsched.client import ExecutionState, JobState
from raftsched.client.transport import breaker
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.commands import command
from tests.cluster.harness import SESSION_TTL_MS, Cluster
from tests.waiting import DEADLINE_S, EXPIRING_S, sleep_while, until

SESSION_TTL_S = SESSION_TTL_MS / 1000
WORKER_LOST = "billiard.exceptions.WorkerLostError"


def test_a_long_countdown_and_a_long_task_run_once(new_shop: NewShop, node: Cluster) -> None:
    """#4400. The solo pool blocks its whole process, and keeps its lease all the same."""
    shop = new_shop(node, {"visibility_timeout": 1})
    shop.start_worker("--pool=solo")
    long = shop.send("note_late", "long", SESSION_TTL_S + 1)
    delayed = shop.send("note_late", "delayed", countdown=SESSION_TTL_S)
    shop.wait_started("long")
    shop.start_worker("--pool=threads")
    assert [shop.get(long), shop.get(delayed)] == ["long", "delayed"]
    shop.wait_idle()
    assert shop.starts == {"long": 1, "delayed": 1}


@pytest.mark.parametrize("with_helper", [False, True], ids=["process", "machine"])
def test_a_workers_death_repeats_late_tasks_and_fails_the_others(shop: Shop, with_helper: bool) -> None:
    """#7924 and #2911. Neither chord hangs, and the tasks that had not begun are unaffected."""
    body = shop.app.signature("shop.echo")
    late = chord([shop.call("hold_late", "late"), shop.call("note", "a")], body.clone(), app=shop.app).apply_async()
    member = shop.call("hold", "early")
    lost = member.freeze()
    early = chord([member, shop.call("note", "b")], body.clone(), app=shop.app).apply_async()
    worker = shop.start_worker()
    shop.wait_started("late", "early")
    waiting = shop.send("note", "waiting")
    shop.kill(worker, with_helper=with_helper)

    shop.release("late", "early")
    shop.start_worker("--pool=threads")
    assert shop.get(late) == [["late", True], "a"]
    assert isinstance(shop.get(early), ChordError)
    assert isinstance(shop.get(lost), WorkerLostError)
    assert shop.get(waiting) == "waiting"
    shop.wait_idle()
    assert shop.starts == {"late": 2, "early": 1, "a": 1, "b": 1, "waiting": 1}
    assert shop.dead_letters() == {lost.id: WORKER_LOST}


@pytest.mark.parametrize("backend", ["raftsched", "redis"])
def test_a_chord_ends_once_if_its_member_dies_while_it_sends_the_callback(
    new_shop: NewShop, node: Cluster, backend: str, request: pytest.FixtureRequest
) -> None:
    """The short timeouts shorten the lock under which Redis's backend sends a callback."""
    settings = {"result_backend": request.getfixturevalue("redis_url")} if backend == "redis" else {}
    shop = new_shop(node, broker_connection_timeout=0.1, result_chord_join_timeout=1, **settings)
    shop.start_worker()
    results = {}
    for moment, task in itertools.product(("before", "after"), ("note", "note_late")):
        name = f"{moment}-{task}"
        header = [shop.call(task, f"{name}/{number}") for number in range(2)]
        results[name] = chord(header, shop.app.signature("shop.finale", [name]), app=shop.app).apply_async()
    for name, result in results.items():
        assert shop.get(result) == [f"{name}/0", f"{name}/1"]
    shop.wait_idle()
    assert len(list(shop.directory.glob("*-died"))) == len(results)
    assert all(count == 1 for name, count in shop.starts.items() if "note_late/" not in name), shop.starts
    assert not shop.dead_letters()


def test_a_revoke_needs_no_running_worker(shop: Shop) -> None:
    """#8888. It also covers an id that has not been sent yet."""
    sent = shop.send("note", "sent")
    shop.app.control.revoke([sent.id, "not-yet-sent"])
    later, kept = shop.send("note", "later", task_id="not-yet-sent"), shop.send("note", "kept")
    shop.start_worker("--pool=solo")
    shop.wait_idle()
    assert [sent.state, later.state, kept.state] == [states.REVOKED, states.REVOKED, states.SUCCESS]
    assert shop.starts == {"kept": 1}
    shop.wait_state(sent.id, JobState.CANCELLED)


def test_a_shared_rate_limit_covers_all_workers(new_shop: NewShop, node: Cluster) -> None:
    """#5732. With a limit for each worker, the two would start 20 tasks in 2.5 s."""
    shop = new_shop(node, {"shared_rate_limits": True})
    workers = [shop.start_worker("--pool=threads", waits=False) for _ in range(2)]
    until(lambda: {worker.name for worker in workers} <= node.worker_names())
    began_s = time.monotonic()
    for number in range(20):
        shop.send("limited", f"task-{number}")
    until(lambda: len(shop.starts) == 20)
    per_s = burst = 4
    assert burst + per_s * (time.monotonic() - began_s) >= 20


def test_an_outage_loses_no_task_and_restarts_none(new_shop: NewShop, single_node: Cluster, monkeypatch) -> None:
    """#8082. A task that ends during the outage sends the rest of its chain afterwards."""
    shop = new_shop(single_node, {"send_timeout": 0.3})
    # This process uses the short timeout only during the outage, because a busy node may need longer.
    sender = shop.app.connection_for_write().transport.broker._cluster
    sender.send_timeout = DEADLINE_S
    for name in ("_PROBE_S", "_PROBE_SILENCE_S"):
        monkeypatch.setattr(breaker, name, DEADLINE_S)
    worker = shop.start_worker()
    running, chained = (
        shop.send("hold_late", "running"),
        chain(shop.call("hold", "first"), shop.call("note", "second"))(),
    )
    shop.wait_started("running", "first")
    accepted = [f"task-{number}" for number in range(100)]
    for name in accepted:
        shop.send("note", name)

    single_node.nodes[1].kill()
    shop.release("first")
    sender.send_timeout = EXPIRING_S
    with pytest.raises(OperationalError):
        shop.send("note", "refused", retry=False)
    sender.send_timeout = DEADLINE_S
    sleep_while("the outage outlasts the session", SESSION_TTL_S + 1)
    single_node.nodes[1].start()
    shop.start_worker("--pool=threads")

    assert shop.get(chained) == "second"
    shop.wait_started(*accepted)
    shop.release("running")
    assert shop.get(running) == ["running", False]
    shop.wait_idle()
    assert shop.starts == dict.fromkeys([*accepted, "running", "first", "second"], 1)
    assert not shop.dead_letters()
    assert len(shop.app.control.ping(limit=2, timeout=30)) == 2
    assert "commands or events may have been lost" in worker.log_path.read_text()


def test_a_warm_shutdown_in_an_outage_waits_to_report_its_tasks(new_shop: NewShop, single_node: Cluster) -> None:
    """No result is stored, so the next worker would report the one task as lost, and run the other again."""
    shop = new_shop(single_node, result_backend=None)
    worker = shop.start_worker("--pool=threads")
    results = [shop.send("hold", "early"), shop.send("hold_late", "late")]
    shop.wait_started("early", "late")
    single_node.nodes[1].kill()
    os.kill(worker.pid, signal.SIGTERM)
    shop.release("early", "late")
    until(lambda: worker.require_alive() or "the shutdown waits" in worker.log_path.read_text())
    single_node.nodes[1].start()
    until(lambda: not worker.alive)
    for result in results:
        shop.wait_state(result.id, JobState.SUCCEEDED)


@pytest.mark.soak
def test_an_outage_of_15_s_restarts_no_task_with_default_settings(new_shop: NewShop, tmp_path) -> None:
    with Cluster(tmp_path / "cluster", session_ttl_ms=10_000).running() as cluster:
        shop = new_shop(cluster)
        shop.start_worker()
        shop.start_worker()
        results = [shop.send("hold_late", "late"), shop.send("hold", "early")]
        shop.wait_started("late", "early")
        for node in cluster.nodes.values():
            node.kill()
        sleep_while("all nodes are down", 15)
        for node in cluster.nodes.values():
            node.start()
        cluster.wait_serving()
        sleep_while("the sessions could expire", 15)
        shop.release("late", "early")
        assert [shop.get(result) for result in results] == [["late", False], "early"]
        shop.wait_idle()
        assert (shop.starts, shop.dead_letters()) == ({"late": 1, "early": 1}, {})


def test_a_task_outlives_its_lease_and_its_helper(new_shop: NewShop, node: Cluster) -> None:
    """After the grace time, the job comes back to the worker that still runs it."""
    shop = new_shop(node, {"visibility_timeout": 1})
    worker = shop.start_worker("--pool=threads", "--concurrency=3")
    results = [shop.send("hold", "running"), shop.send("hold", "finishing")]
    shop.wait_started("running", "finishing")
    helper = shop.helper_of(worker)
    assert helper is not None
    helper.suspend()
    until(lambda: worker.name not in shop.cluster.worker_names(), "the session has expired")
    shop.release("finishing")
    shop.get(results[1])
    helper.kill()
    shop.wait_state(results[1].id, JobState.SUCCEEDED)
    shop.release("running")
    shop.wait_state(results[0].id, JobState.SUCCEEDED)
    assert shop.starts == {"running": 1, "finishing": 1}


def test_neither_silence_nor_the_helpers_death_costs_a_running_task(shop: Shop) -> None:
    """No result is stored, so an outcome that did not reach the cluster would show as a dead letter or a new start."""
    worker = shop.start_worker("--pool=threads", "--concurrency=4")
    calls = {"silent": "hold", "late": "hold_late", "orphaned": "hold", "last": "hold"}
    results = {name: shop.send(task, name, ignore_result=True) for name, task in calls.items()}
    shop.wait_started(*calls)
    helper = shop.silence(worker)
    shop.release("silent")
    helper.resume()
    shop.wait_state(results["silent"].id, JobState.SUCCEEDED)

    helper.suspend()
    shop.release("orphaned")
    until(lambda: f"{results['orphaned'].id}] succeeded" in worker.tail())
    helper.kill()
    shop.wait_state(results["orphaned"].id, JobState.SUCCEEDED)
    assert shop.get(shop.send("add", 1, 2)) == 3

    # During a warm shutdown, the worker notices its helper's death only at the end.
    os.kill(worker.pid, signal.SIGTERM)
    until(lambda: "Warm shutdown" in worker.tail())
    second = shop.helper_of(worker)
    assert second is not None
    second.kill()
    shop.release("late", "last")
    until(lambda: not worker.alive)
    assert shop.starts == dict.fromkeys(calls, 1)
    executions = shop.client.find_executions(linearizable=True)
    assert {(one.state, one.lost_leases) for one in executions} == {(ExecutionState.SUCCEEDED, 0)}


@pytest.mark.soak
def test_a_task_that_always_kills_its_process_ends_its_chord(shop: Shop) -> None:
    shop.start_worker()
    result = chord([shop.call("crash", "poison"), shop.call("add", 1, 1)], shop.call("echo", 1), app=shop.app)()
    until(result.ready, "the chord has ended", 300)
    assert isinstance(result.result, ChordError)
    assert shop.starts == {"poison": 10}


def test_a_frozen_worker_keeps_no_task_from_the_others(shop: Shop) -> None:
    frozen = shop.start_worker("--pool=threads")
    frozen.freeze()
    names = [f"task-{number}" for number in range(4)]
    results = [shop.send("note", name) for name in names]
    until(lambda: list(shop.client.find_executions(state=ExecutionState.LEASED)), "its helper has leased a task")
    other = shop.start_worker("--pool=solo")
    assert [shop.get(result) for result in results] == names
    assert other.terminate() == 0
    frozen.thaw()
    assert shop.get(shop.send("note", "afterwards")) == "afterwards"
    assert shop.starts == dict.fromkeys([*names, "afterwards"], 1)


def test_a_task_that_has_run_since_the_backup_runs_again_after_a_restore(
    new_shop: NewShop, single_node: Cluster, tmp_path: Path
) -> None:
    """Its worker remembers its success, but the restored cluster has neither its result nor its chain's next link."""
    shop, backup, node = new_shop(single_node), tmp_path / "backup", single_node.nodes[1]
    result = chain(shop.call("add", 1, 1), shop.call("add", 1, 2), app=shop.app).delay()
    until(lambda: single_node.api.executions(shop.jobs(result.parent.id)[0].id))
    command("cluster", "backup", backup, nodes=single_node.addresses.values())
    shop.start_worker("--pool=solo")
    shop.wait_idle()
    node.kill()
    shutil.rmtree(single_node.data_dir(1))
    command("restore", backup, "--data", single_node.data_dir(1), "--id", 1, "--cluster-id", "restored")
    config = single_node.directory / "node-1.toml"
    config.write_text(f'cluster_id = "restored"\n{config.read_text()}')
    node.start()
    assert shop.get(result) == 3
