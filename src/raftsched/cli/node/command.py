"""`raftsched node`: runs one node of a cluster in the foreground.

The command merges the settings (`settings.py`), checks that they protect the node (`protection.py`), locks the data
directory (`data_directory.py`), and then calls `api/run.py`. It turns startup errors and fatal errors into advice for
the operator.
"""

import logging
import os
import signal
from pathlib import Path
from typing import Any

import click

from raftsched.cli.node.auth_options import auth_options
from raftsched.cli.node.data_directory import claimed
from raftsched.cli.node.http_options import http_options
from raftsched.cli.node.repair_command import other_format_failure
from raftsched.cli.node.settings import (
    SettingsError,
    combine,
    node_config,
    read_settings_file,
)
from raftsched.cli.node.variables import option_variables, unknown_variables
from raftsched.cli.parsing.values import ADDRESS, DURATION, PEER, HomePath, Keyword, ListOption
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.common.logs import LOG_FORMATS, LOG_LEVELS, configure_logging
from raftsched.model.errors import ImpossibleState, OtherFormat, RaftschedError, StoreCorrupt
from raftsched.node.config import NodeConfig

logger = logging.getLogger(__name__)

_PATH = HomePath(path_type=Path)


@click.command("node", context_settings={"auto_envvar_prefix": "RAFTSCHED"})
@click.option(
    "--id",
    "node_id",
    type=int,
    envvar="RAFTSCHED_NODE_ID",
    help="Id of this node, 1 to 65535 and unique in the cluster. Required.",
)
@click.option(
    "--data",
    "data_dir",
    type=_PATH,
    envvar="RAFTSCHED_DATA",
    help="Directory for the node's Raft log and state; created if missing. Required.",
)
@click.option(
    "--listen",
    type=ADDRESS,
    metavar="HOST:PORT",
    help="Address of the gRPC API for clients and workers. Other nodes connect to this port plus 10,000. Required.",
)
@click.option(
    "--peer",
    "peers",
    cls=ListOption,
    type=PEER,
    multiple=True,
    envvar="RAFTSCHED_PEERS",
    metavar="ID=HOST:PORT",
    help="Id and address of a cluster member; repeat for each. This node need not be listed if the others can "
    "connect to its --listen address.",
)
@click.option(
    "--config",
    "config_file",
    type=_PATH,
    envvar="RAFTSCHED_CONFIG",
    help="TOML file with the node's settings. Options and environment variables override it.",
)
@click.option(
    "--cluster-id", help="Name of the cluster; nodes of different clusters refuse each other.  [default: raftsched]"
)
@click.option(
    "--new-cluster/--no-new-cluster",
    default=None,
    help="By default, a node with an empty data directory bootstraps a new cluster unless a member of an "
    "existing cluster connects to it. A node without peers first waits 5s for such a connection, because it may be a "
    "member that has lost its disk. --new-cluster skips that wait. --no-new-cluster never bootstraps, and only joins "
    "an existing cluster. A member of a larger cluster needs that option or its peers.",
)
@click.option(
    "--session-ttl",
    "session_ttl_ms",
    type=DURATION,
    envvar="RAFTSCHED_SESSION_TTL",
    metavar="DURATION",
    help="Time without a heartbeat after which a worker loses its leases, 1s to 1h.  [default: 10s]",
)
@click.option(
    "--upgrade-hold/--no-upgrade-hold",
    default=None,
    help="Pin the cluster at its current level (its version of behaviour and data formats), so that nodes can still be "
    "rolled back to the previous release.  [default: off]",
)
@click.option(
    "--insecure/--no-insecure",
    default=None,
    help="Start even if a port admits anyone, or is unencrypted beyond loopback. This turns no protection off.  "
    "[default: off]",
)
@click.option(
    "--tls-certificate",
    type=_PATH,
    help="PEM file with this node's certificate. TLS also needs the key and the CA.  [default: no TLS]",
)
@click.option("--tls-key", type=_PATH, help="PEM file with the private key of --tls-certificate.")
@click.option(
    "--tls-authority", type=_PATH, help="PEM file with the CA that signs the certificates of all nodes and clients."
)
@click.option(
    "--tls-require-client-certificate/--no-tls-require-client-certificate",
    default=None,
    help="Require clients and workers to present a certificate (mutual TLS). If off, anybody may call the node, "
    "unless the cluster requires tokens.  [default: on]",
)
@click.option(
    "--cluster-secret-file",
    type=_PATH,
    help="File with the shared secret by which nodes authenticate each other. Generate it with `certs secret`.",
)
@http_options
@auth_options
@click.option("--log-format", type=Keyword(LOG_FORMATS), help="Format of log lines.  [default: text]")
@click.option("--log-level", type=Keyword(LOG_LEVELS), help="Lowest level to log.  [default: info]")
@click.option(
    "--allow-webhook",
    "allow_webhooks",
    cls=ListOption,
    multiple=True,
    envvar="RAFTSCHED_ALLOW_WEBHOOK",
    metavar="URL",
    help="Allow alerts to be posted to this URL and the paths below it; repeat for several.  [default: none]",
)
@click.option(
    "--alert-secrets-dir",
    type=_PATH,
    help="Directory with the webhook secrets that `alert channel put --secret-file` refers to.",
)
def node(config_file: Path | None, peers: tuple[tuple[int, str], ...], **options: Any) -> None:
    """Run one node of a cluster, until SIGTERM or Ctrl-C.

    SIGTERM drains the node: it accepts no new calls, hands its work to the other nodes, and exits with 0. SIGKILL loses
    nothing either, because every committed change is on a majority's disks. SIGHUP reloads certificates and secrets.

    A node refuses to start unprotected: each port must authenticate its callers, and be encrypted or on loopback.

    \b
    A protected cluster of three machines, and an open node for an experiment:
      raftsched cluster init production 10.0.0.1 10.0.0.2 10.0.0.3
      raftsched node --config production/node-1/node.toml       (and likewise on the other machines)
      raftsched node --id 1 --data d1 --listen 127.0.0.1:7101 --insecure

    \b
    A file for --config, with mutual TLS (paths are relative to the file):
      node_id = 1
      data_dir = "/var/lib/raftsched"
      listen = "0.0.0.0:7100"
      cluster_id = "production"
      log_format = "json"
      [peers]
      1 = "10.0.0.1:7100"
      2 = "10.0.0.2:7100"
      3 = "10.0.0.3:7100"
      [tls]
      certificate = "node.pem"
      key = "node.key"
      authority = "authority.pem"

    See docs/operating/install.md for the file's other settings, such as disk_reserve and [retention].

    Options override environment variables, and variables override the file. Each key of the file has a variable:
    RAFTSCHED_ plus its table and its name, such as RAFTSCHED_NODE_ID or RAFTSCHED_RETENTION_MAX_AGE. Spaces or commas
    separate the items of a list.

    \b
    Exit codes: 0 drained, 1 could not start or had to stop (the last lines of the log say why), 2 wrong settings.
    """
    # NumPy's linear algebra library would start a thread for each core when it is loaded. A node never calls it.
    os.environ.update(OPENBLAS_NUM_THREADS="1", MKL_NUM_THREADS="1", OMP_NUM_THREADS="1")
    with exit_on_failure(as_json=False):
        try:
            if len({number for number, _ in peers}) != len(peers):
                raise SettingsError("--peer names the same node twice")
            of_options = option_variables(node)
            variables = {name: text for name, text in os.environ.items() if name not in of_options}
            given = {**options, "peers": dict(peers)}
            settings = combine(given, read_settings_file(config_file, variables))
            config = node_config(settings)
        except SettingsError as error:
            is_of_file = config_file and error.setting and options.get(error.setting) is None
            raise Failure(f"{config_file}: {error}" if is_of_file else str(error), exit_code=USAGE) from error
        level = settings.get("log_level", "info").upper()
        configure_logging(settings.get("log_format", "text"), level, node=config.node_id)
        for warning in unknown_variables(os.environ, node):
            logger.warning("%s", warning)
        _require_verified_grpc()
        try:
            if not settings.get("insecure"):
                # Imported here so that client commands start without loading the storage layer.
                from raftsched.cli.node.protection import require_protection

                require_protection(config)
            with claimed(config.data_dir, config.node_id, config.cluster_id):
                _run(config)
        except OtherFormat as error:
            raise other_format_failure(error) from error
        except (StoreCorrupt, ImpossibleState) as error:
            raise Failure(error.message, reason=error.reason, advice=_recovery_advice(config.data_dir)) from error
        except RaftschedError as error:
            raise Failure(str(error), reason=error.reason) from error
        except OSError as error:
            from raftsched.node import start_room

            raise Failure(str(error), advice=start_room.advice(config.data_dir)) from error


def _recovery_advice(data_dir: Path) -> str:
    # If all nodes stop with the same error, the cause is a bug rather than disk corruption. Repairing them all would
    # leave no node with the data to rebuild the others.
    return (
        f"if the other nodes serve, have them rebuild this one: raftsched repair --data {data_dir}, then start it "
        "again (docs/operating/corruption.md). If others stop with the same error, or this is the only node, do not "
        f"repair: run raftsched salvage FILE --data {data_dir}, and restore that backup (docs/operating/salvage.md)"
    )


def _require_verified_grpc() -> None:
    # The check precedes the import of the server, which fails in other ways with a grpcio that does not fit.
    from raftsched.api.grpc_release import require_verified

    require_verified()


def _run(config: NodeConfig) -> None:
    # SIGHUP is ignored until the node installs its reload handler: a starting node reads its files anyway. A no-op
    # handler is used because child processes would inherit SIG_IGN.
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)
    # Imported here so that client commands start without loading Raft and the storage layer.
    from raftsched.api.run import run_node

    run_node(config)
