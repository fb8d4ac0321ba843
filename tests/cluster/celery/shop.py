"""Runs the application of tasks.py against a cluster: its workers as processes, and its senders in the test."""

import contextlib
import json
import os
import sys
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

import psutil
from celery import Celery, Signature

from raftsched.client import ExecutionState, Job, JobState, SyncClient, TlsFiles
from tests.cluster.celery import tasks
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import DEADLINE_S, until


class Shop:
    """One application, in a namespace of its own. `settings` are Celery's, and `options` the transport's."""

    def __init__(
        self, cluster: Cluster, directory: Path, options: dict[str, Any] | None = None, **settings: Any
    ) -> None:
        self.cluster = cluster
        self.directory = directory
        directory.mkdir(parents=True)
        (directory / tasks.STARTS_FILE).touch()
        options = {"namespace": f"shop-{uuid.uuid4().hex[:8]}", "beat": True, "priority_order": "rabbitmq"} | (
            options or {}
        )
        self.namespace = options["namespace"]
        url = "raftsched://" + "/".join(cluster.addresses.values())
        self.settings = {
            "broker_url": url,
            "broker_transport_options": options,
            "result_backend": url,
            **settings,
        }
        self.app = Celery("shop", set_as_current=False)
        self.app.conf.update(self.settings)
        protection = cluster.protection
        access: dict[str, Any] = {}
        if protection is not None:
            access = {"credentials": TlsFiles(protection.authority), "token": protection.admin_token}
        self.client = SyncClient(list(cluster.addresses.values()), self.namespace, **access)
        self.processes: list[Process] = []
        self._helpers: list[psutil.Process] = []

    def close(self) -> None:
        for process in self.processes:
            self.kill(process, with_helper=True)
        for helper in self._helpers:
            _kill(helper)
        self.client.close()
        # A result unsubscribes from Redis when it is collected, which may be after the end of Redis.
        if (results := getattr(self.app.backend, "result_consumer", None)) is not None:
            results.stop()
            results.cancel_for = lambda _task_id: None
        self.app.close()

    def run(self, name: str, *arguments: str) -> Process:
        """Starts a subcommand of `celery`."""
        environment = {
            tasks.SETTINGS_VARIABLE: json.dumps(self.settings),
            tasks.DIRECTORY_VARIABLE: str(self.directory),
            "C_FORCE_ROOT": "true",
        }
        command = [sys.executable, "-m", "celery", "--app", tasks.__name__, *arguments]
        process = Process(name, command, self.directory / f"{name}.log", environment)
        self.processes.append(process)
        process.start()
        return process

    def start_worker(self, *options: str, waits: bool = True) -> Process:
        """Starts a worker with two slots, and waits until it has a session. Its process has the worker's name."""
        name = f"w{len(self.processes)}@{self.namespace}"
        worker = self.run(name, "worker", f"--hostname={name}", "--concurrency=2", "--loglevel=INFO", *options)
        if waits:
            until(lambda: worker.require_alive() or name in self.cluster.worker_names(), f"{name} has a session")
        return worker

    def helper_of(self, worker: Process) -> psutil.Process | None:
        with contextlib.suppress(psutil.NoSuchProcess, ProcessLookupError):
            for child in psutil.Process(worker.pid).children() if worker.alive else ():
                if os.getsid(child.pid) == child.pid:
                    self._helpers.append(child)
                    return child
        return None

    def silence(self, worker: Process) -> psutil.Process:
        """Suspends the worker's helper until its session has expired, as in a partition, and returns the helper."""
        helper = self.helper_of(worker)
        assert helper is not None
        helper.suspend()
        until(lambda: all(one.absent_since for one in self.client.status().workers if one.name == worker.name))
        return helper

    def kill(self, worker: Process, *, with_helper: bool) -> None:
        """Kills the worker's process group. With its helper, that is like the loss of its machine."""
        helper = self.helper_of(worker)
        if with_helper and helper is not None:
            worker.freeze()
            _kill(helper)
        worker.kill()

    def call(self, task: str, *args: object, **options: Any) -> Signature:
        return self.app.signature(f"shop.{task}", args, immutable=True, **options)

    def send(self, task: str, *args: object, **options: Any) -> Any:
        return self.call(task, *args).apply_async(**options)

    def get(self, result: Any) -> Any:
        """Returns a task's value, or its exception."""
        until(result.ready, f"{result.id} is ready", DEADLINE_S)
        return result.result

    @property
    def starts(self) -> Counter[str]:
        return Counter((self.directory / tasks.STARTS_FILE).read_text().splitlines())

    def wait_started(self, *names: str, times: int = 1) -> None:
        until(lambda: all(self.starts[name] >= times for name in names), f"{names} have started {times} times")

    def release(self, *names: str) -> None:
        for name in names:
            (self.directory / name).touch()

    def jobs(self, task_id: str) -> list[Job]:
        return list(self.client.list(labels={"celery.id": task_id}, linearizable=True))

    def wait_state(self, task_id: str, *states: JobState) -> None:
        """Waits until the jobs with this Celery id have these states."""
        until(lambda: tuple(job.state for job in self.jobs(task_id)) == states, f"{task_id} is {states}")

    def wait_idle(self, deadline_s: float = 60.0) -> None:
        """Waits until all jobs of Celery messages have ended."""
        unfinished = (JobState.SCHEDULED, JobState.ACTIVE)

        def is_idle() -> bool:
            jobs = self.client.list(labels={"sender": "celery"}, linearizable=True)
            return not any(job.state in unfinished for job in jobs)

        until(is_idle, "all jobs have ended", deadline_s, every_s=0.2)

    def dead_letters(self) -> dict[str, str]:
        """Returns the error class of each dead letter, by its Celery id."""
        found = self.client.find_executions(state=ExecutionState.DEAD_LETTER, linearizable=True)
        return {self.client.get(one.job_id).labels["celery.id"]: one.error_class for one in found}


def _kill(process: psutil.Process) -> None:
    with contextlib.suppress(psutil.NoSuchProcess):
        process.kill()
