"""Entries, beat processes, and what they have sent."""

import os
import subprocess
import sys
from typing import Any

import pytest

from raftsched.celery import messages
from raftsched.client import Execution, ExecutionState
from raftsched.client.errors import JobNotFound, UnknownName
from tests.cluster.celery import tasks
from tests.cluster.celery.shop import Shop
from tests.cluster.processes import ROOT, Process
from tests.waiting import until


def every(seconds: float, *names: str) -> dict[str, Any]:
    """Returns a `beat_schedule` whose tasks note the names of their entries."""
    return {name: {"task": "shop.note", "schedule": seconds, "args": [name]} for name in names}


def start_beat(shop: Shop, *options: str, is_quiet: bool = False) -> Process:
    name = f"beat{len(shop.processes)}"
    arguments = ["beat", f"--schedule={shop.directory / name}", "--loglevel=INFO", *options]
    return shop.run(name, *["--quiet"] * is_quiet, *arguments)


def use_django(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """Creates the database of django-celery-beat for the processes that start from now on."""
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", f"{__package__}.django_settings")
    environment = {**os.environ, tasks.DIRECTORY_VARIABLE: str(shop.directory)}
    command = [sys.executable, "-m", "django", "migrate", "--run-syncdb", "--verbosity=0"]
    subprocess.run(command, cwd=ROOT, env=environment, check=True)


def wait_logged(process: Process, text: str, times: int = 1) -> None:
    def has_logged() -> bool:
        process.require_alive()
        return process.log_path.read_text().count(text) >= times

    until(has_logged, f"{process.name} logs {text!r}")


def sent(shop: Shop, entry: str) -> list[dict[str, Any]]:
    """Returns the headers of the entry's messages, oldest first."""
    try:
        jobs = sorted(shop.client.list(labels={"sender": "celery"}, linearizable=True), key=lambda job: job.id)
    except UnknownName:
        return []
    headers = (messages.decode(job.payload)["headers"] for job in jobs)
    return [one for one in headers if repr(entry) in one["argsrepr"]]


def senders(shop: Shop, entry: str) -> list[int]:
    """Returns the process id of each message's sender. Celery names it as "gen123@host"."""
    return [int(headers["origin"].partition("@")[0].removeprefix("gen")) for headers in sent(shop, entry)]


def ticks(shop: Shop, entry: str) -> list[Execution]:
    try:
        return list(shop.client.executions(shop.client.get(f"beat:shop:{entry}").id, linearizable=True))
    except JobNotFound:
        return []


def settled_ticks(shop: Shop, entry: str, at_least: int) -> list[Execution]:
    """Waits for ticks, pauses the schedule, and returns all its ticks once they have succeeded."""
    until(lambda: len(ticks(shop, entry)) >= at_least, f"{entry} has ticked {at_least} times", every_s=0.3)
    shop.client.pause(f"beat:shop:{entry}")
    until(lambda: {one.state for one in ticks(shop, entry)} == {ExecutionState.SUCCEEDED}, "every tick has succeeded")
    return ticks(shop, entry)
