"""`raftsched dev`: runs a cluster of real nodes, and optionally workers, on this machine for development."""

import shlex
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from types import FrameType

import click
from click.core import ParameterSource

from raftsched.cli.local.cluster import (
    LocalCluster,
    PortMismatch,
    PortTaken,
    ProcessCluster,
    ProtectedCluster,
    WaitTimedOut,
)
from raftsched.cli.local.processes import ProcessEnded
from raftsched.cli.parsing.values import HomePath, Keyword, WholeNumber
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.cli.setup.addresses import parse_nodes
from raftsched.cli.setup.directory import ADMIN, ClusterDirectory, Plan
from raftsched.client.errors import Unauthenticated

DEFAULT_BASE_PORT = 7101
_START_WITHIN_S = 60.0
_POLL_S = 0.3


@click.command("dev")
@click.option(
    "--data",
    "directory",
    type=HomePath(path_type=Path, file_okay=False),
    default=Path("raftsched-dev"),
    show_default=True,
    help="Directory for data and logs. A restart with the same directory, nodes and ports continues the cluster.",
)
@click.option(
    "--nodes", "count", type=Keyword(("1", "3", "5")), default="3", show_default=True, help="Number of nodes."
)
@click.option(
    "--base-port",
    type=WholeNumber(1, 65_530),
    default=DEFAULT_BASE_PORT,
    show_default=True,
    help="Port of node 1; the other nodes take the next ports.",
)
@click.option(
    "--protected",
    is_flag=True,
    help="Give a new cluster TLS, a cluster secret and tokens. A directory from `cluster init` has them already.",
)
@click.option(
    "--worker", "application", metavar="MODULE:APP", help="Also run a worker with these handlers; see raftsched worker."
)
@click.option("--reload", is_flag=True, help="Restart that worker when a Python file in this directory changes.")
@click.option("--shell", is_flag=True, help="Also run a worker that runs shell commands; see raftsched worker --shell.")
@click.option(
    "--allow-webhook",
    "webhooks",
    multiple=True,
    metavar="URL",
    help="Let alerts be posted to this URL and the paths below it; repeat for several.",
)
def dev(
    directory: Path,
    count: str,
    base_port: int,
    protected: bool,
    application: str | None,
    reload: bool,
    shell: bool,
    webhooks: tuple[str, ...],
) -> None:
    """Run a whole cluster on this machine, until Ctrl-C.

    Each node and worker is a separate process with its own log file. Ctrl-C drains the workers and then the nodes; a
    second Ctrl-C kills them. If a process ends by itself, the others are stopped and the exit code is 1.

    \b
    Examples:
      raftsched dev
      raftsched dev --worker myapp:app --data /var/tmp/try
      raftsched dev --protected --data protected
      tail -F raftsched-dev/logs/*.log         (this and the next in another terminal)
      raftsched cluster status
    """
    with exit_on_failure(as_json=False):
        if reload and not application:
            raise Failure("--reload goes with --worker MODULE:APP", exit_code=USAGE)
        if base_port + int(count) > 65_536:
            raise Failure("--base-port is too high for this number of nodes", exit_code=USAGE)
        try:
            directory.mkdir(parents=True, exist_ok=True)
            options = [f"--allow-webhook={url}" for url in webhooks]
            cluster = _cluster(directory.resolve(), range(base_port, base_port + int(count)), protected, options)
        except OSError as error:
            raise Failure(
                f"{error.filename or directory}: {error.strerror}",
                exit_code=USAGE,
                advice="choose another directory with --data",
            ) from error
        # The signals received so far. A threading.Event is not used, because setting one from a signal handler can
        # deadlock with its `wait`.
        stop: list[int] = []

        def ask_to_stop(number: int, _frame: FrameType | None) -> None:
            if stop:
                raise KeyboardInterrupt
            stop.append(number)

        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, ask_to_stop)
        with cluster:
            try:
                _start(cluster, application, reload, shell, stop)
                while not stop:
                    cluster.check()
                    time.sleep(_POLL_S)
            except PortMismatch as error:
                raise Failure(str(error), exit_code=USAGE, advice=_other_ports_advice(error.ports)) from error
            except PortTaken as error:
                raise Failure(
                    str(error),
                    advice="stop that process (another raftsched dev?), or choose another --base-port and another "
                    "--data",
                ) from error
            except Unauthenticated as error:
                cluster.stop()
                advice = f"put a valid token into {ClusterDirectory(directory).environment_file(ADMIN)}"
                raise Failure(error.message, advice=advice) from error
            except (ProcessEnded, WaitTimedOut) as error:
                advice = "read the log; the other processes have been stopped"
                ended = [worker.name for worker in cluster.workers if not worker.alive]
                if isinstance(cluster, ProtectedCluster) and ended:
                    file = cluster.token_files[ended[0]]
                    advice += f". If the worker's token was refused, put a valid one into {file}"
                cluster.stop()
                raise Failure(str(error), advice=advice) from error
            click.echo("stopping the workers, then the nodes")
            problems = cluster.stop()
        if problems:
            raise Failure("; ".join(problems))
        click.echo("all processes have exited cleanly")


def _cluster(directory: Path, ports: Sequence[int], protected: bool, options: Sequence[str]) -> ProcessCluster:
    """Returns the directory's cluster. A protected one has its nodes and ports in its settings files."""
    files = ClusterDirectory(directory)
    if protected and not files.node_count:
        if any(directory.glob("node-*")):
            advice = "choose another directory with --data"
            raise Failure(f"--protected: {directory} has an open cluster", exit_code=USAGE, advice=advice)
        try:
            nodes = parse_nodes([f"127.0.0.1:{port}" for port in ports])
        except ValueError as error:
            raise Failure(f"--base-port: {error}", exit_code=USAGE) from None
        files.create(Plan(nodes, namespace="*", queues=["*"]))
    if not files.node_count:
        return LocalCluster(directory, ports, "dev", options)
    cluster = ProtectedCluster(files, options)
    own = [int(address.rpartition(":")[2]) for address in cluster.addresses.values()]
    source = click.get_current_context().get_parameter_source
    differs = {"count": len(own) != len(ports), "base_port": own[0] != ports[0]}
    if any(differs[name] and source(name) != ParameterSource.DEFAULT for name in differs):
        with cluster:
            raise Failure(str(PortMismatch(directory, own)), exit_code=USAGE, advice="omit --base-port and --nodes")
    return cluster


def _other_ports_advice(ports: Sequence[int]) -> str:
    other = "choose another directory with --data"
    if list(ports) != list(range(ports[0], ports[0] + len(ports))):
        # The ports that the data directory was created with are not consecutive, as may happen if `raftsched demo`
        # created it. No value of --base-port gives such ports.
        return other
    return f"say --base-port {ports[0]} --nodes {len(ports)}, or {other}"


def _start(cluster: ProcessCluster, application: str | None, reload: bool, shell: bool, stop: list[int]) -> None:
    cluster.start_nodes()
    for number, address in cluster.addresses.items():
        node = cluster.nodes[number]
        click.echo(f"node {number}   {address}   process {node.pid}   log {node.log_path}")
    cluster.wait_for(lambda: stop or cluster.serving(), _START_WITHIN_S, "the start of the cluster")
    if stop:
        return
    if application:
        cluster.start_worker("worker", [application, "--name", "dev", *(["--reload"] if reload else [])])
    if shell:
        cluster.start_worker("shell worker", ["--shell", "--name", "dev-shell", "--queue", "shell", "--namespace", "*"])
    for worker in cluster.workers:
        click.echo(f"{worker.name}   process {worker.pid}   log {worker.log_path}")
    if urls := cluster.http_urls():
        click.echo(f"dashboard and REST API   {'   '.join(urls)}")
    if isinstance(cluster, ProtectedCluster):
        variables = f"set -a; . {shlex.quote(str(cluster.files.environment_file(ADMIN)))}; set +a"
    else:
        variables = f"export RAFTSCHED_NODES='{' '.join(cluster.addresses.values())}'"
    click.echo(f"the cluster is up; node {cluster.leader()} leads. For other terminals:\n\n  {variables}\n")
    if not cluster.workers:
        click.echo("no worker runs yet: raftsched worker module:app, or raftsched worker --shell --queue shell\n")
    click.echo("Ctrl-C stops everything")
