"""A handler whose payload lists its steps, spawns and waits, and helpers that run and explain it."""

from collections.abc import Iterator
from contextlib import suppress

import pytest

from raftsched.client import (
    ChildFailed,
    PermanentError,
    RetryPolicy,
    Snooze,
    SyncClient,
    WaitTimeout,
    Worker,
    current_context,
)
from raftsched.testing import LocalCluster
from tests.unit.api.explain.support import checked
from tests.unit.cli.conftest import CommandLine

# A LocalCluster serves every client of this process, whatever its address.
ADDRESS = "127.0.0.1:1"
app, cli = Worker([ADDRESS]), CommandLine(ADDRESS)
effects: list[str] = []


@app.task(name="part")
def part(action: str) -> str:
    effects.append(action)
    if action == "fail":
        raise PermanentError("[red]no\x1b[2J mailbox")
    return current_context().wait(signal="packed") if action == "wait" else action


def _raise(error: str) -> None:
    raise {"KeyError": KeyError, "ConnectionError": ConnectionError}[error]("by")


def act(actions: list[str]) -> None:
    context = current_context()
    for number, action in enumerate(actions):
        match action.split():
            case ["step", name]:
                with suppress(PermanentError):
                    context.step(name, part, name)
            case ["compensate"]:
                try:
                    context.step("fail", part, "fail")
                finally:
                    context.step("undo", part, "undo")
            case ["spawn", *names]:
                parts = context.spawn([part.prepare(name) for name in names], key=f"s{number}")
            case ["cancel"]:
                parts.cancel()
            case ["join"]:
                context.wait()
            case ["catch"]:
                with suppress(ChildFailed):
                    context.wait()
            case ["poll"]:
                with suppress(WaitTimeout):
                    context.wait(signal="paid", timeout=0)
            case ["await", *names]:
                context.wait_any(*names, timeout=60)
            case ["sleep"]:
                context.sleep(60, name="nap")
            case ["retry"]:
                context.with_retry(RetryPolicy(initial_backoff=60)).step("parse", int, "x")
            case ["call", error]:
                context.step("call", _raise, error)
            case ["throw", error]:
                _raise(error)
            case ["lose"]:
                context.step("large", lambda: "x" * (1 << 20))
            case ["leave"] if effects:
                return
            case ["snooze"]:
                raise Snooze(3_600)
            case ["loop"]:
                context.continue_as_new(strict.prepare(actions[number + 1 :]))
            case ["raise"]:
                raise PermanentError("gave up")


strict = app.task(name="strict")(act)


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    effects.clear()
    with LocalCluster(app, raise_errors=False) as cluster:
        yield cluster


def run(cluster: LocalCluster, actions: str) -> None:
    strict.using(job_name="flow").send(actions.split(", "))
    cluster.run_until_idle()


def why(reasons: str, *words: str, job: int = 1) -> str:
    """Checks the job's explanation, and returns its remedy and command."""
    with SyncClient([ADDRESS]) as client:
        found = checked(client.explain(job), reasons, *words)
    return f"{found.remedy} {found.command}"


def repeated_by_replay(cluster: LocalCluster, *options: str) -> list[str]:
    effects.clear()
    cli.text("dead-letter", "replay", *options)
    cluster.run_until_idle()
    return sorted(effects)
