"""A fault-injection run with workers of all languages on one queue: `python -m tests.conformance`.
Nodes and workers are killed at random. The exit code is 0 only if every accepted job has succeeded, and all attempts
that claimed the same dedup key saw the same result.
"""

import argparse
import asyncio
import collections
import contextlib
import itertools
import random
import shutil
import sys
import tempfile
import time
from pathlib import Path

from raftsched.client import Client, JobFailed, JobSpec, RetryPolicy, WaitTimeout
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.conformance import builds
from tests.waiting import DEADLINE_S

JOBS_PER_STEP = 6
STEP_S = 0.25
SESSION_TTL_MS = 5_000


class Trial:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.seed = seed
        self.faults: collections.Counter[str] = collections.Counter()
        # The dedup key of each accepted job, by job id. An empty key means the job's idempotency key.
        self.keys: dict[int, str] = {}
        variables = {"RAFTSCHED_NODES": " ".join(cluster.addresses.values())}
        for language in builds.LANGUAGES:
            command, log = [*builds.command(language), "worker"], cluster.directory / "logs" / f"{language}.log"
            cluster.workers[language] = Process(language, command, log, variables)

    async def create_jobs(self, client: Client, until_s: float) -> None:
        """Creates jobs until the deadline.
        Half of the jobs share a dedup key with two other jobs. The rest fail twice, so their three attempts share the
        default key.
        """
        rng = random.Random(self.seed)
        for step in itertools.takewhile(lambda _: time.monotonic() < until_s, itertools.count()):
            keys = [f"shared-{step}", ""] * (JOBS_PER_STEP // 2)
            orders = [{"key": key, "ms": rng.choice((0, 20, 300)), "failures": 0 if key else 2} for key in keys]
            retry = RetryPolicy(max_attempts=50)
            specs = [JobSpec("once", payload=order, queue="conformance", retry=retry) for order in orders]
            self.keys.update(zip(await client.create_many(specs), keys, strict=True))
            await asyncio.sleep(STEP_S)

    def cause_faults(self, until_s: float) -> None:
        """Kills and restarts the leader, a follower and each worker, in rounds.

        The sleeps randomize the faults' timing.
        """
        rng = random.Random(self.seed)
        while time.monotonic() < until_s:
            for victim in rng.sample(["leader", "follower", *builds.LANGUAGES], 5):
                time.sleep(rng.uniform(1, 4))
                leader = self.cluster.leader()
                nodes = {"leader": leader, "follower": rng.choice(sorted(set(self.cluster.nodes) - {leader}))}
                process = self.cluster.nodes[nodes[victim]] if victim in nodes else self.cluster.workers[victim]
                process.require_alive()
                process.kill()
                self.faults[victim] += 1
                time.sleep(rng.uniform(0.5, 3))
                process.start()
                self.cluster.wait_serving()

    async def run(self, minutes: float) -> list[str]:
        """Runs the trial, and returns a description of each guarantee that was violated."""
        for worker in self.cluster.workers.values():
            worker.start()
        until_s = time.monotonic() + minutes * 60
        async with Client(list(self.cluster.addresses.values()), timeout_s=DEADLINE_S) as client:
            await asyncio.gather(self.create_jobs(client, until_s), asyncio.to_thread(self.cause_faults, until_s))
            results, problems = {}, []
            for job_id in self.keys:
                try:
                    results[job_id] = (await client.wait_result(job_id, 2 * DEADLINE_S)).decode()
                except JobFailed as error:
                    problems.append(f"job {job_id} has failed: {error}")
                except WaitTimeout as error:
                    return [*problems, f"job {job_id} is lost: {error}"]
        for name, worker in self.cluster.workers.items():
            worker.require_alive()
            if status := worker.terminate():
                problems.append(f"the {name} worker ended with {status} after SIGTERM")
        self.cluster.wait_equal_digests()
        return problems + self.check_keys(results)

    def check_keys(self, results: dict[int, str]) -> list[str]:
        """Returns the violations of deduplication in the workers' logs, and prints a summary of the trial."""
        seen: dict[str, set[str]] = collections.defaultdict(set)
        # Counts reads by the kind of key, the language that completed the key, and the language that read it.
        reads: collections.Counter[tuple[str, str, str]] = collections.Counter()
        effects = 0
        for language, worker in self.cluster.workers.items():
            for word, *rest in filter(None, map(str.split, worker.log_path.read_text(errors="replace").splitlines())):
                effects += word == "effect"
                if word == "saw":
                    key, result = rest
                    # A default key is reduced to its job id, so that a language that formats the rest differently is
                    # detected.
                    seen[key.partition("@")[0]].add(result)
                    reads["default" if "@" in key else "shared", result.partition("/")[0], language] += 1
        problems = [
            f"job {job_id} returned {result}, and the attempts on its key saw {sorted(saw)}"
            for job_id, result in results.items()
            if (saw := seen[self.keys[job_id] or str(job_id)]) != {result}
        ]
        wanted = [
            (kind, *pair) for kind in ("default", "shared") for pair in itertools.permutations(builds.LANGUAGES, 2)
        ]
        problems += ["too short: no {} key went from {} to {}".format(*one) for one in wanted if not reads[one]]
        print(f"kills: {', '.join(f'{victim} {count}' for victim, count in sorted(self.faults.items()))}")
        print(f"{len(results):,} of {len(self.keys):,} jobs have succeeded, on {len(seen):,} keys")
        print(f"{sum(reads[one] for one in wanted):,} attempts found a key done by another language")
        print(f"{effects - len(seen):,} effects were begun again, after an attempt had ended before completing its key")
        return problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.conformance", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="the length of the faults (default: 10)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="fixes the order of the faults")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="raftsched-conformance-"))
    print(f"seed {options.seed}; a failed run keeps its logs in {directory}", flush=True)
    with contextlib.closing(Cluster(directory / "cluster", session_ttl_ms=SESSION_TTL_MS)) as cluster:
        trial = Trial(cluster, options.seed)
        cluster.start()
        problems = asyncio.run(trial.run(options.minutes))
    print("\n".join(problems[:20]) or "nothing was lost, and each key had one result")
    if not problems:
        shutil.rmtree(directory)
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
