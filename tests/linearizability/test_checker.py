"""The checker accepts and rejects the right small histories, and a run with too little coverage fails."""

import dataclasses
import random
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from tests.conformance.builds import FAST_BUILD_ENVIRONMENT, shell
from tests.linearizability.__main__ import check_recording
from tests.linearizability.history import Call, with_stale_read
from tests.linearizability.injector import KINDS
from tests.linearizability.porcupine import SOURCE, Porcupine
from tests.linearizability.recording import Recording
from tests.programs import require_program

CREATE = "create a 0 1 scheduled 1"
GOOD = f"read a 0 1 absent; {CREATE}; read a 2 3 scheduled 1; cancel a 4 5 cancelled 1; read a 6 7 cancelled 1"

ACCEPTED = {
    "a job's whole life": GOOD,
    "reads during a write": "create a 0 9 scheduled 1; read a 1 2 absent; read a 3 4 scheduled 1",
    "a repeated cancel": f"{CREATE}; cancel a 2 3 cancelled 1; cancel a 4 5 cancelled 1",
    "an unknown create without effect": "create a 0 1 unknown; read a 8 9 absent",
    "an unknown create with a late effect": "create a 0 1 unknown; read a 2 3 absent; read a 8 9 scheduled 7",
    "an unknown cancel without effect": f"{CREATE}; cancel a 2 3 unknown; read a 8 9 scheduled 1",
    "an unknown cancel with a late effect": (
        f"{CREATE}; cancel a 2 3 unknown; read a 4 5 scheduled 1; read a 8 9 cancelled 1"
    ),
    "a failed read": f"{CREATE}; read a 2 3 unknown",
}
REJECTED = {
    "a read that misses a create": (f"{CREATE}; read a 2 3 absent; read a 4 5 scheduled 1", "job a"),
    "a read that misses a cancel": (f"{CREATE}; cancel a 2 3 cancelled 1; read a 4 5 scheduled 1", "job a"),
    "a lost job": (f"{CREATE}; read a 2 3 scheduled 1; read a 8 9 absent", "job a"),
    "a cancel that finds no job": (f"{CREATE}; cancel a 2 3 absent", "job a"),
    "a cancel that leaves the job scheduled": (f"{CREATE}; cancel a 2 3 scheduled 1", "job a"),
    "a job that nobody created": ("read a 0 1 scheduled 1", "job a"),
    "a job that nobody cancelled": (f"{CREATE}; read a 2 3 cancelled 1", "job a"),
    "one job with two ids": (f"{CREATE}; read a 2 3 scheduled 2", "job a"),
    "one id for two jobs": (f"{CREATE}; create b 0 1 scheduled 1", "id 1"),
    "one id for an unknown create too": (f"{CREATE}; create b 2 3 unknown; read b 4 5 scheduled 1", "id 1"),
    "an unknown create that is taken back": (
        "create a 0 1 unknown; read a 2 3 scheduled 1; read a 4 5 absent",
        "job a",
    ),
    "an unknown cancel that acts before its call": (f"{CREATE}; read a 2 3 cancelled 1; cancel a 4 5 unknown", "job a"),
}


def history(text: str) -> list[Call]:
    """Parses calls of the form "KIND JOB CALLED RETURNED OUTCOME [ID]". Writes go to node 1, and reads to node 2."""
    calls = []
    for client, words in enumerate(text.split(";")):
        kind, job, called, returned, outcome, *job_id = words.split()
        node = 2 if kind == "read" else 1
        calls.append(Call(client, node, kind, job, int(called), int(returned), outcome, *map(int, job_id)))
    return calls


@pytest.fixture(scope="module")
def porcupine(tmp_path_factory: pytest.TempPathFactory) -> Porcupine:
    # With the flags of the SDK's build, Go compiles its standard library once for both.
    with pytest.MonkeyPatch.context() as patch:
        for name, value in FAST_BUILD_ENVIRONMENT.items():
            patch.setenv(name, value)
        return Porcupine(require_program("go"), tmp_path_factory.mktemp("checker"))


@pytest.mark.parametrize("case", ACCEPTED)
def test_a_linearizable_history_is_accepted(porcupine: Porcupine, tmp_path: Path, case: str) -> None:
    assert porcupine.check(history(ACCEPTED[case]), tmp_path / "history.jsonl").is_linearizable


@pytest.mark.parametrize("case", REJECTED)
def test_a_wrong_history_is_rejected_with_a_picture(porcupine: Porcupine, tmp_path: Path, case: str) -> None:
    text, part = REJECTED[case]
    verdict = porcupine.check(history(f"create other 0 1 scheduled 9; {text}"), tmp_path / "history.jsonl")
    assert not verdict.is_linearizable
    assert verdict.rejected == [part]
    assert "node " in verdict.picture.read_text()


def test_an_empty_history_is_no_pass(porcupine: Porcupine, tmp_path: Path) -> None:
    assert not porcupine.check([], tmp_path / "history.jsonl").is_linearizable


def test_a_search_that_runs_out_of_time_is_no_pass(porcupine: Porcupine, tmp_path: Path) -> None:
    # Porcupine tries every subset of the cancels before it can reject the read.
    calls = history("; ".join([CREATE, *["cancel a 2 3 unknown"] * 60, "read a 4 5 absent"]))
    verdict = porcupine.check(calls, tmp_path / "history.jsonl", part_limit_s=0.05)
    assert verdict.undecided == "job a"
    assert not verdict.is_linearizable


def test_any_read_that_is_made_stale_is_rejected(porcupine: Porcupine, tmp_path: Path) -> None:
    copies = {read: calls for calls, read in (with_stale_read(history(GOOD), random.Random(n)) for n in range(20))}
    assert {read.outcome for read in copies} == {"absent", "scheduled"}
    for calls in copies.values():
        assert porcupine.check(calls, tmp_path / "history.jsonl").rejected == ["job a"]


def test_a_run_fails_with_a_lost_job_too_few_calls_or_a_missing_fault(porcupine: Porcupine, tmp_path: Path) -> None:
    def failures(**changes: object) -> str:
        recording = Recording(0.1, history(GOOD), [], Counter(KINDS), [])
        return "\n".join(check_recording(porcupine, dataclasses.replace(recording, **changes), tmp_path, seed=1))

    assert failures() == ""
    assert "job a" in failures(final_reads=history("read a 8 9 absent"))
    assert "1 confirmed creates, fewer than 60" in failures(seconds=60)
    assert "no pause" in failures(faults=Counter(KINDS) - Counter(["pause"]))


def test_the_go_code_is_formatted_and_vetted() -> None:
    unformatted = subprocess.check_output([require_program("gofmt"), "-d", "."], cwd=SOURCE, text=True)
    assert unformatted == ""
    require_program("go")
    shell("go vet .", SOURCE)
