"""The workflow of shell commands that every application runs, and the check of what those commands recorded."""

import shlex
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

# These steps run until they are released, so that a fault always meets running tasks.
LONG_STEPS = ("long1", "long2")
QUICK_STEPS = ("a1", "a2")
# Each step depends on all steps of the stage before it.
STAGES = ((*LONG_STEPS, *QUICK_STEPS), ("b1", "b2", "b3"), ("last",))
STEPS = tuple(step for stage in STAGES for step in stage)


@dataclass(frozen=True, slots=True)
class Workflow:
    """One run of the workflow. Its steps append their starts and ends to a file in `directory`."""

    directory: Path
    # The steps whose first start will be killed. Only these may start twice.
    killed_steps: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.directory.name

    def command(self, step: str) -> str:
        wait = f"until [ -e {step}.released ]; do sleep 0.2; done" if step in LONG_STEPS else "true"
        directory = shlex.quote(str(self.directory))
        return f"cd {directory} && echo start {step} >> events && {wait} && echo end {step} >> events"

    def release(self, *steps: str) -> None:
        for step in steps:
            (self.directory / f"{step}.released").touch()

    def has_started(self, *steps: str) -> bool:
        return {f"start {step}" for step in steps} <= set(self._events())

    def expected_starts(self, step: str) -> int:
        return 2 if step in self.killed_steps else 1

    def problems(self) -> Iterator[str]:
        """Yields each step that did not run as often as it should, or that started before its stage."""
        events = self._events()
        counts = Counter(events)
        for earlier, stage in zip(((), *STAGES), STAGES, strict=False):
            for step in stage:
                starts, ends = counts[f"start {step}"], counts[f"end {step}"]
                if (starts, ends) != (self.expected_starts(step), 1):
                    yield f"{self.name}: {step} started {starts} times, and ended {ends} times"
                elif not {f"end {one}" for one in earlier} <= set(events[: events.index(f"start {step}")]):
                    yield f"{self.name}: {step} started before the previous stage had ended"

    def _events(self) -> list[str]:
        events = self.directory / "events"
        return events.read_text().splitlines() if events.exists() else []
