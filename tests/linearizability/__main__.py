"""Records creates, cancels and linearizable reads on real nodes under faults, and checks the history with Porcupine.

The exit code is 0 only if the history is linearizable, no node failed, and Porcupine rejects a copy with a stale read.
"""

import argparse
import random
import shutil
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from tests.linearizability.history import with_stale_read
from tests.linearizability.injector import KINDS
from tests.linearizability.porcupine import Porcupine
from tests.linearizability.recording import Recording, record


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.linearizability", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="default: 10; a run has at least one round of faults")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="default: a random seed")
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3, help="default: 3")
    parser.add_argument(
        "--keep", type=Path, metavar="DIRECTORY", help="a new or empty directory for the history and logs"
    )
    options = parser.parse_args()
    if (go := shutil.which("go")) is None:
        parser.error("go is not installed; on Debian, .ci/tools installs it")
    if options.keep and options.keep.exists() and (options.keep.is_file() or any(options.keep.iterdir())):
        parser.error(f"--keep needs a new or empty directory, and {options.keep} is neither")
    directory = (options.keep or Path(tempfile.mkdtemp(prefix="raftsched-linearizability-"))).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    # The nodes have process groups of their own, and would outlive a plain SIGTERM.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    print(f"seed {options.seed}, {options.nodes} nodes, in {directory}", flush=True)
    porcupine = Porcupine(go, directory)
    recording = record(directory, nodes=options.nodes, seed=options.seed, seconds=60 * options.minutes)
    print_counts(recording)
    failures = [*recording.failures, *check_recording(porcupine, recording, directory, options.seed)]
    for failure in failures:
        print(f"FAILED: {failure}")
    if failures or options.keep:
        print(f"history.jsonl, faults.log and the nodes' logs are in {directory}")
    else:
        shutil.rmtree(directory)
    return 1 if failures else 0


def print_counts(recording: Recording) -> None:
    def listed(counts: Counter[str], kinds: Iterable[str]) -> str:
        return ", ".join(f"{kind} {counts[kind]:,}" for kind in kinds)

    unknown = Counter[str](call.kind for call in recording.calls if call.outcome == "unknown")
    calls, final_reads = len(recording.calls), len(recording.final_reads)
    print(f"recorded:  {calls:,} calls in {recording.seconds:.0f} s, and {final_reads:,} final reads")
    print("confirmed:", listed(recording.confirmed(), ("create", "cancel", "read", "fresh read")))
    print("unknown:  ", listed(unknown, ("create", "cancel", "read")))
    print("faults:   ", listed(recording.faults, KINDS))


def check_recording(porcupine: Porcupine, recording: Recording, directory: Path, seed: int) -> list[str]:
    """Checks the history and a copy with one stale read. Prints the checks that pass, and returns the failures."""
    verdict = porcupine.check([*recording.calls, *recording.final_reads], directory / "history.jsonl")
    if verdict.rejected:
        first = ", ".join(verdict.rejected[:5])
        return [f"Porcupine rejects {len(verdict.rejected):,} parts, first {first}; see {verdict.picture}"]
    if not verdict.is_linearizable:
        return [f"Porcupine reached no verdict on {verdict.undecided or 'an empty history'}"]
    print(f"Porcupine accepts the history: {verdict.accepted:,} jobs and ids")
    if gaps := recording.gaps():
        return [f"the run proves too little: {'; '.join(gaps)}"]
    calls, read = with_stale_read(recording.calls, random.Random(seed))
    if porcupine.check([*calls, *recording.final_reads], directory / "stale.jsonl").rejected != [f"job {read.job}"]:
        return [f"Porcupine does not single out the stale read in stale.jsonl: {read}"]
    print(f"Porcupine rejects a copy in which one read of {read.job} is stale")
    return []


if __name__ == "__main__":
    sys.exit(main())
