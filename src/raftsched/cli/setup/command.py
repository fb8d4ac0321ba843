"""The click command `raftsched cluster init`. It works only on local files, and never contacts a cluster."""

import shlex
from pathlib import Path

import click

from raftsched.cli.connection import chosen_connection
from raftsched.cli.parsing.values import NON_EMPTY, HomePath
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import print_json
from raftsched.cli.setup.addresses import parse_nodes
from raftsched.cli.setup.directory import ADMIN, APPLICATION, WORKERS, ClusterDirectory, Plan
from raftsched.client.transport.addresses import DEFAULT_NODES, split_addresses


@click.command("init")
@click.argument("directory", type=HomePath(path_type=Path, file_okay=False))
@click.argument("addresses", nargs=-1, metavar="[ADDRESS]...")
@click.option(
    "--namespace",
    "only_in",
    type=NON_EMPTY,
    default="default",
    show_default=True,
    metavar="NAME",
    help="Namespace of the application and its workers, or '*' for all.",
)
@click.option(
    "--queue",
    "queues",
    type=NON_EMPTY,
    multiple=True,
    metavar="NAME",
    help="Queue of the application and its workers; repeat for several, or give '*'.  [default: default]",
)
@click.option(
    "--host",
    "shared_hosts",
    multiple=True,
    metavar="HOST",
    help="Further host name or IP address for the certificates of all nodes, such as a load balancer's; repeat for "
    "several.",
)
@click.option(
    "--ca-path",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="Absolute path that authority.pem will have on the machines of the application and its workers.  [default: "
    "its path in DIRECTORY]",
)
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def init(
    directory: Path,
    addresses: tuple[str, ...],
    only_in: str,
    queues: tuple[str, ...],
    shared_hosts: tuple[str, ...],
    ca_path: Path | None,
    as_json: bool,
) -> None:
    """Write all files of a new, protected cluster.

    Each ADDRESS is a node's HOST or HOST:PORT; the default port is 7100. Without addresses, the cluster has three nodes
    on this machine, and `raftsched dev --data DIRECTORY` runs it.

    DIRECTORY gets a directory of settings and certificates for each node, and an environment file each for the admin,
    an application with its workers, and workers that must not create jobs. The cluster uses TLS, a cluster secret and
    tokens from its first start. No file is ever overwritten. See docs/operating/install.md.

    \b
    Examples:
      raftsched cluster init trial --queue shell
      raftsched cluster init production 10.0.0.1 10.0.0.2 10.0.0.3 --ca-path /etc/raftsched/authority.pem
    """
    as_json = chosen_connection(as_json=as_json).as_json
    with exit_on_failure(as_json=as_json):
        try:
            nodes = parse_nodes(split_addresses(" ".join(addresses)) if addresses else DEFAULT_NODES)
        except ValueError as error:
            raise Failure(f"ADDRESS: {error}", exit_code=USAGE) from None
        if ca_path is not None and not ca_path.is_absolute():
            raise Failure("--ca-path must be absolute, such as /etc/raftsched/authority.pem", exit_code=USAGE)
        plan = Plan(nodes, only_in, list(dict.fromkeys(queues)) or ["default"], ca_path, shared_hosts)
        files = ClusterDirectory(directory)
        try:
            files.create(plan)
        except OSError as error:
            raise Failure(f"{directory}: {error.strerror}") from error
    if as_json:
        print_json(_document(files, plan))
    else:
        click.echo(_summary(directory, plan))


def _document(files: ClusterDirectory, plan: Plan) -> dict[str, object]:
    return {
        "nodes": [
            {"id": number, "address": str(node), "settings_file": str(files.settings_file(number))}
            for number, node in enumerate(plan.nodes, start=1)
        ],
        "environment_files": {name: str(files.environment_file(name)) for name in (ADMIN, APPLICATION, WORKERS)},
        "authority": str(files.authority),
    }


def _summary(directory: Path, plan: Plan) -> str:
    scope = f"namespace {plan.namespace}, queues {', '.join(plan.queues)}"
    contents = {f"node-{number}/": f"the node at {node}" for number, node in enumerate(plan.nodes, start=1)} | {
        f"{ADMIN}.env": "an admin's token",
        f"{APPLICATION}.env": f"a token that sends, schedules and runs tasks: {scope}",
        f"{WORKERS}.env": f"a token that only runs jobs: {scope}",
        "certs/": "the CA; keep its key off the nodes' machines",
    }
    if plan.nodes[0].is_local:
        start = f"Start the nodes:\n  raftsched dev --data {shlex.quote(str(directory))}"
    else:
        start = "Copy each node's directory to its machine, and start the node there:\n"
        start += "  raftsched node --config node.toml"
    admin_file = shlex.quote(str(directory.absolute() / f"{ADMIN}.env"))
    return "\n".join(
        [
            f"wrote {directory}:",
            *(f"  {name:<17}{meaning}" for name, meaning in contents.items()),
            start,
            f"Then check the cluster:\n  set -a; . {admin_file}; set +a\n  raftsched cluster status",
        ]
    )
