"""Maintains a cluster under a day's normal load, with the commands and steps that docs/operating/ gives."""

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from bench.day.run import STOP_DEADLINE_S, Run
from raftsched.v1 import cluster_pb2

# No job may start later than this.
MOST_LATE_S = 60.0


class Failed(Exception):
    """An operation has failed, or has not ended within the day."""


def _wait(run: Run, condition: Callable[[], object], what: str) -> None:
    if not run.follow(1_000 * run.day.longest_s, condition):
        raise Failed(f"the time ran out before {what}")


def _command(run: Run, *words: str) -> None:
    command, name = run.start_command(*words), f"`raftsched {' '.join(words[:2])}`"
    _wait(run, lambda: not command.alive, f"{name} ended")
    if command.exit_code:
        raise Failed(f"{name} ended with the exit code {command.exit_code}:\n{command.tail(10)}")


def _follower(run: Run) -> int:
    return max(set(run.cluster.nodes) - {run.cluster.leader()})


def _wait_caught_up(run: Run, number: int) -> None:
    """Waits until the node serves and votes, and has applied what the cluster had committed a sample earlier."""
    committed = sys.maxsize

    def has_caught_up() -> bool:
        nonlocal committed
        statuses, wanted = run.cluster.statuses(), committed
        committed = max((one.commit_index for one in statuses.values() if one.leader == one.node), default=sys.maxsize)
        if (own := statuses.get(number)) is None or own.health != cluster_pb2.NODE_HEALTH_SERVING:
            return False
        votes = any(node.id == number and node.role != cluster_pb2.NODE_ROLE_LEARNER for node in own.nodes)
        return votes and own.applied_index >= wanted

    _wait(run, has_caught_up, f"node {number} caught up")


def backup(run: Run) -> dict[str, Any]:
    path = run.cluster.directory / "day.backup"
    _command(run, "cluster", "backup", str(path))
    size_mib = path.stat().st_size >> 20
    path.unlink()
    return {"backup_mib": size_mib}


def verify(run: Run) -> dict[str, Any]:
    _command(run, "cluster", "verify")
    return {}


def restart(run: Run, *, is_emptied: bool = False) -> dict[str, Any]:
    node = run.cluster.nodes[number := _follower(run)]
    node.terminate(STOP_DEADLINE_S)
    if is_emptied:
        run.cluster.empty_data_dir(number)
    node.start()
    _wait_caught_up(run, number)
    return {"caught_up": True}


def replace_disk(run: Run) -> dict[str, Any]:
    return restart(run, is_emptied=True)


def replace_node(run: Run) -> dict[str, Any]:
    cluster, old = run.cluster, _follower(run)
    new = cluster.start_joining(run.checkout.python)
    _wait(run, lambda: cluster.status(new), f"node {new} responded")
    _command(run, "cluster", "add", f"{new}={cluster.addresses[new]}")
    _wait_caught_up(run, new)
    _command(run, "cluster", "remove", str(old))
    cluster.nodes[old].terminate(STOP_DEADLINE_S)
    cluster.exclude(old)
    return {"caught_up": True}


OPERATIONS: dict[str, Callable[[Run], dict[str, Any]]] = {
    "backup": backup,
    "verify": verify,
    "restart": restart,
    "replace-disk": replace_disk,
    "replace-node": replace_node,
}


def operations(run: Run, store: Path, names: Sequence[str] = tuple(OPERATIONS)) -> dict[str, Any]:
    """Runs the operations in turn, until one fails. Each one's phase includes the rest that follows it."""
    day, outcomes = run.day, {}
    spans = {"warm-up": (0, 1_000 * day.warm_up_s), "normal": (1_000 * day.warm_up_s, day.midnight_ms)}
    run.start(store)
    run.follow(began_ms := day.midnight_ms)
    for name in names:
        print(f"{name} begins", file=sys.stderr, flush=True)
        try:
            outcomes[name] = OPERATIONS[name](run) | {"took_s": round((run.now_ms() - began_ms) / 1_000, 1)}
            run.follow(run.now_ms() + 1_000 * run.setup.rest_s)
        except Failed as error:
            outcomes[name] = {"error": str(error)}
        print(f"{name}: {outcomes[name]}", file=sys.stderr, flush=True)
        spans[name] = began_ms, (began_ms := run.now_ms())
        if "error" in outcomes[name]:
            break
    return {"operations": outcomes, **run.finish(spans)}


def have_passed(figures: dict[str, Any]) -> bool:
    """Whether every operation has ended, and no job has started too late after the warm-up."""
    late = [phase["late_s"] for name, phase in figures["phases"].items() if name != "warm-up"]
    has_failed = any("error" in outcome for outcome in figures["operations"].values())
    return not has_failed and all(one["max"] <= MOST_LATE_S for one in late if one)
