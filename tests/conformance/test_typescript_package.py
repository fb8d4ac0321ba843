"""The TypeScript package installs, loads and behaves as its README says, and passes its own tests."""

import contextlib
import shutil
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.conformance import builds
from tests.conformance.builds import shell
from tests.conformance.running import running
from tests.conformance.worker_cluster import WorkerCluster
from tests.programs import require_program
from tests.unit.pages import ROOT, code_blocks

README = ROOT / "clients" / "typescript" / "README.md"
TSC = "npx tsc --strict --module nodenext --types node --skipLibCheck"
RELEASE_0_3_0 = "b7dcf57"
TYPED_PROGRAM = """
import { create } from "@bufbuild/protobuf";
import { Client, type Job, task, Worker } from "raftsched";
import { JobSchema } from "raftsched/v1/job";

const job: Job = create(JobSchema, { handler: "length" });
const length = task<{ name: string }, number>(job.handler);
export function mistakes(client: Client, worker: Worker) {
  // @ts-expect-error
  client.send(length, {});
  // @ts-expect-error
  client.sendMany(length, [{ name: 1 }]);
  // @ts-expect-error
  client.schedule(length, "a", {}, { cron: "@daily" });
  // @ts-expect-error
  client.scheduleMany(length, [{ name: "a", payload: {}, cron: "@daily" }]);
  // @ts-expect-error
  worker.handle(length, async ({ name }) => name);
}
export const withoutPayload = (client: Client) => client.send(task("ping"), undefined);
new Worker().handle(length, ({ name }) => name.length).test(length, { name: "Ada" }).then(console.log);
"""


@pytest.fixture
def clone() -> Path:
    """The copy of the repository in which the package was built."""
    return builds.typescript_project().parent / "clone"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A copy of the quick start's project, which a test may change."""
    return shutil.copytree(builds.typescript_project(), tmp_path / "project", symlinks=True)


@contextlib.asynccontextmanager
async def served(command: list[str], **variables: str) -> AsyncIterator[WorkerCluster]:
    async with WorkerCluster() as cluster, running([*command, "worker"], cluster.addresses, **variables) as program:
        cluster.program = program
        await cluster.succeed_once(cluster.offer("echo"))
        yield cluster


def test_the_unit_tests_pass(clone: Path) -> None:
    require_program("openssl")
    shell("npm test", clone / "clients" / "typescript")


@pytest.mark.cluster
def test_the_tests_with_a_cluster_pass(clone: Path, node: str) -> None:
    shell("node test/cluster.mjs", clone / "clients" / "typescript", RAFTSCHED_NODES=node)


def test_the_examples_compile_and_run_and_both_module_formats_have_types(project: Path) -> None:
    # After the quick start, each example begins with a comment that names its file.
    files = {block.split()[1]: block for block in code_blocks(README, "ts")[1:]}
    files |= {"typed.cts": TYPED_PROGRAM, "typed.mts": TYPED_PROGRAM}
    files["all.ts"] = """
        import "./worker.test.js";
        import "./typed.cjs";
        import "./typed.mjs";
        import { derive, worker } from "./threads.js";
        console.log(await worker.test(derive, 1));
        await worker.test(derive, 1e6, { signal: AbortSignal.abort() }).catch((error) => console.log(error.name));
    """
    for name, source in files.items():
        (project / name).write_text(source)
    shell(f"npm install --no-save piscina@5 && {TSC} {' '.join(files)}", project)
    printed = shell("node all.js", project).splitlines()
    assert (printed.count("3"), printed[-2:]) == (2, ["120fb6cffcf8b32c", "AbortError"])


async def test_a_blocked_loop_keeps_back_neither_results_nor_unstarted_work(tmp_path: Path) -> None:
    async with served(builds.command("typescript"), STUCK_AFTER_MS="500") as cluster:
        cluster.lease_only_at(None)
        [stream], gate = cluster.connections, tmp_path / "gate"
        before, blocker, behind = cluster.offer("echo"), cluster.offer("block", bytes(gate)), cluster.offer("echo")
        cluster.lease_only_at(stream.node)
        await cluster.until(lambda: cluster.begins(blocker[0]))
        cluster.lease_only_at(None)
        late = cluster.offer("echo")
        cluster.lease_to(stream, late)
        await cluster.succeed_once(before)
        await cluster.until(lambda: late[0].id in cluster.released and cluster.states(behind) == {"PENDING"})
        await cluster.until(lambda: stream.credit <= stream.sent and "handlers: block" in cluster.program.log())
        gate.touch()
        cluster.lease_only_at(stream.node)
        await cluster.succeed_once(blocker + behind + late)


async def test_a_blocked_loop_does_not_keep_back_output(tmp_path: Path) -> None:
    async with served(builds.command("typescript")) as cluster:
        cluster.gate = tmp_path / "never"
        entry = await cluster.write("first\n", "second\n", waits=True, blocks=True)
        assert (await cluster.first_output(entry)).text == "first\nsecond\n"
        cluster.cancel(entry, "RUN_TIMEOUT")
        await cluster.until(lambda: [note.output for note in cluster.output_notes(entry)] == ["first\nsecond\n"])


@pytest.mark.soak
async def test_a_stuck_handler_that_blocks_the_loop_ends_the_process(tmp_path: Path) -> None:
    async with served(builds.command("typescript"), STUCK_AFTER_MS="100") as cluster:
        [entry] = cluster.offer("block", bytes(tmp_path / "never"), run_timeout_ms=1_000)
        assert (await cluster.failure_of(entry)).error_class == "raftsched.RunTimeout"
        assert await cluster.program.exit_code() == -signal.SIGKILL
        assert "must be restarted: block" in cluster.program.log()
        assert not cluster.sessions


@pytest.mark.soak
@pytest.mark.parametrize("external", ["", "--external:raftsched"])
async def test_a_bundled_worker_runs_and_warns_if_it_has_no_thread(project: Path, external: str) -> None:
    banner = "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);"
    options = f'--bundle --platform=node --format=esm --banner:js="{banner}" {external}'
    shell(f"npm install --no-save esbuild@0.25 && npx esbuild main.js {options} --outfile=bundle.js", project)
    async with served(["node", str(project / "bundle.js")]) as cluster:
        cluster.program.process.terminate()
        assert await cluster.program.exit_code() == 0
        assert ("heartbeats have no thread" in cluster.program.log()) == (not external)


@pytest.mark.soak
@pytest.mark.parametrize("block", [1, 2], ids=["directory", "git"])
def test_the_other_ways_to_install_work_and_can_be_repeated(clone: Path, tmp_path: Path, block: int) -> None:
    source = shutil.copytree(clone, tmp_path / "source", ignore=shutil.ignore_patterns("node_modules", "dist", "gen"))
    shutil.copy(ROOT / ".gitignore", source)
    shell("git init -b main && git add . && git -c user.name=test -c user.email=test@invalid commit -m all", source)
    command = code_blocks(README, "sh")[block].replace("/path/to/the/clone", str(source))
    command = command.replace("COMMIT", shell("git rev-parse HEAD", source).strip())
    (tmp_path / "app").mkdir()
    shell("npm init --yes\n" + command.replace("https://HOST/REPOSITORY.git", source.as_uri()), tmp_path / "app")
    load = """node -p 'require("raftsched").Worker.name'"""
    assert shell(f"{load} && npm ci --silent && {load}", tmp_path / "app").split() == ["Worker"] * 2


@pytest.mark.soak
@pytest.mark.cluster
async def test_the_program_of_0_3_0_compiles_and_works(project: Path, node: str) -> None:
    (project / "old.ts").write_text(shell(f"git show {RELEASE_0_3_0}:tests/conformance/programs/main.ts", ROOT))
    shell(f"{TSC} old.ts", project)
    old = ["node", str(project / "old.js")]
    async with running([*old, "worker"], [node]), running([*old, "tour", "default"], [node]) as tour:
        await tour.exit_code()
        assert {"sum 5", "workflow hi!", "failed true 2", "listed 120", "watched true"} <= set(tour.lines)
