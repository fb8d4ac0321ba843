"""Runs the workflow as a study of Merlin, the workflow tool of Lawrence Livermore National Laboratory.

Merlin sends a study as a chain with one chord for each stage, and its steps join their chord by `add_to_chord`; see
its `common/tasks.py`. It pickles messages, encrypts results, and has no telemetry. One URL serves as its broker and its
result backend.
"""

import json
import re
from collections.abc import Iterator, Sequence

from tests.celery_applications.application import CONCURRENCY, Application
from tests.celery_applications.workflow import STAGES, Workflow

_CALLBACK = re.compile(r"Task merlin:chordfinisher\[(.+?)\] succeeded")
# The id of a step's task is the step's directory.
_STEP = re.compile(r"Task \S+\.merlin_step\[.*/studies/(\w+)_[\d-]+/(\w+)/?\] succeeded")


class Merlin(Application):
    name = "merlin"
    packages = ("merlin==1.13.0", "celery[redis]==5.6.3")
    # `merlin run-workers` would start such a command in the background, out of the runner's reach.
    worker_command = (
        "celery",
        "--app=merlin",
        "worker",
        "--hostname=default_worker.localhost",
        "--queues=[merlin]_merlin",
        "--loglevel=INFO",
        "--prefetch-multiplier=1",
        f"--concurrency={CONCURRENCY}",
    )

    def start(self, url: str, workflows: Sequence[Workflow]) -> None:
        self._workflows = list(workflows)
        # Celery otherwise refuses pickled messages as root.
        self.variables["C_FORCE_ROOT"] = "true"
        # Merlin chooses its priorities by the name, which stays the same for both brokers.
        server = {"name": "redis", "url": url}
        (self.directory / "app.yaml").write_text(json.dumps({"broker": server, "results_backend": server}))
        # This creates the encryption key, for which the worker and the first sender would otherwise race.
        self.run_command("python", "-c", "import merlin.celery")

    def submit(self, workflow: Workflow) -> None:
        steps = [
            {"name": step, "description": step, "run": {"cmd": workflow.command(step)} | _depends(earlier)}
            for earlier, stage in zip(((), *STAGES), STAGES, strict=False)
            for step in stage
        ]
        study = {
            "description": {"name": workflow.name, "description": workflow.name},
            "env": {"variables": {"OUTPUT_PATH": "studies"}},
            "study": steps,
        }
        # JSON is YAML too.
        (self.directory / f"{workflow.name}.yaml").write_text(json.dumps(study, indent=2))
        self.run_command("merlin", "run", f"{workflow.name}.yaml")

    def succeeded_steps(self, workflow: Workflow) -> set[str]:
        return {step for study, step in _STEP.findall(self.worker_log()) if study == workflow.name}

    def has_ended(self, workflow: Workflow) -> bool:
        return len(set(self._callbacks())) >= len(STAGES) * (self._workflows.index(workflow) + 1)

    def recover(self, workflow: Workflow) -> None:
        """Merlin's tasks have `acks_late`, so the broker redelivers them."""

    def problems(self, workflows: Sequence[Workflow]) -> Iterator[str]:
        callbacks, chords = self._callbacks(), len(STAGES) * len(workflows)
        if not len(callbacks) == len(set(callbacks)) == chords:
            yield f"{chords} chords had {len(set(callbacks))} callbacks, which ran {len(callbacks)} times"

    def _callbacks(self) -> list[str]:
        """Returns the task id of each run of a chord's callback."""
        return _CALLBACK.findall(self.worker_log())


def _depends(steps: Sequence[str]) -> dict[str, Sequence[str]]:
    return {"depends": steps} if steps else {}
