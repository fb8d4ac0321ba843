"""`raftsched node`: one node of a cluster, in the foreground."""

import logging
import os
import signal
from pathlib import Path
from typing import Any

import click

from raftsched.cli.node.auth_options import auth_options
from raftsched.cli.node.data_directory import claimed
from raftsched.cli.node.http_options import http_options
from raftsched.cli.node.repair_command import not_to_be_repaired
from raftsched.cli.node.settings import (
    LOG_FORMATS,
    LOG_LEVELS,
    SettingsError,
    combine,
    node_config,
    read_settings_file,
)
from raftsched.cli.node.variables import option_variables, unknown_variables
from raftsched.cli.printing.exit_codes import USAGE, Failure, reported
from raftsched.cli.reading.values import ADDRESS, DURATION, PEER, HomePath, ListOption, Word
from raftsched.model.errors import ImpossibleState, OtherFormat, RaftschedError, StoreCorrupt
from raftsched.node.config import NodeConfig
from raftsched.node.logs import configure_logging

logger = logging.getLogger(__name__)

_PATH = HomePath(path_type=Path)


@click.command("node", context_settings={"auto_envvar_prefix": "RAFTSCHED"})
@click.option(
    "--id", "node_id", type=int, envvar="RAFTSCHED_NODE_ID", help="This node's number in the cluster, from 1."
)
@click.option("--data", "data_dir", type=_PATH, envvar="RAFTSCHED_DATA", help="Directory for the node's log and state.")
@click.option(
    "--listen",
    type=ADDRESS,
    metavar="HOST:PORT",
    help="Address for clients and workers. Other nodes connect 10,000 ports higher.",
)
@click.option(
    "--peer",
    "peers",
    cls=ListOption,
    type=PEER,
    multiple=True,
    envvar="RAFTSCHED_PEERS",
    metavar="ID=HOST:PORT",
    help="Number and address of a node; repeat for each. Leave this node out if others can connect to its --listen "
    "address.",
)
@click.option(
    "--config",
    "config_file",
    type=_PATH,
    envvar="RAFTSCHED_CONFIG",
    help="TOML file with these settings; see above.",
)
@click.option(
    "--cluster-id", help="Name of the cluster; nodes of different clusters refuse each other.  [default: raftsched]"
)
@click.option(
    "--new-cluster/--no-new-cluster",
    default=None,
    help="With an empty directory: found a cluster without waiting, or only ever join one.  [default: found one unless "
    "members call]",
)
@click.option(
    "--session-ttl",
    "session_ttl_ms",
    type=DURATION,
    envvar="RAFTSCHED_SESSION_TTL",
    metavar="DURATION",
    help="A worker loses its leases after being silent this long.  [default: 10s]",
)
@click.option(
    "--upgrade-hold/--no-upgrade-hold",
    default=None,
    help="Keep the cluster at its level, so that nodes can go back to the release before; [upgrade] hold in the file.",
)
@click.option("--tls-certificate", type=_PATH, help="PEM file: this node's certificate.")
@click.option("--tls-key", type=_PATH, help="PEM file with the certificate's private key.")
@click.option("--tls-authority", type=_PATH, help="PEM file: the authority that signs every node and client.")
@click.option(
    "--tls-require-client-certificate/--no-tls-require-client-certificate",
    default=None,
    help="Demand a certificate of clients and workers; without one they need tokens.  [default: demand it]",
)
@click.option(
    "--cluster-secret-file", type=_PATH, help="File with the secret by which nodes know each other; see certs secret."
)
@http_options
@auth_options
@click.option("--log-format", type=Word(LOG_FORMATS), help="Format of log lines.  [default: text]")
@click.option("--log-level", type=Word(LOG_LEVELS), help="Lowest level to log.  [default: info]")
@click.option(
    "--allow-webhook",
    "allow_webhooks",
    cls=ListOption,
    multiple=True,
    envvar="RAFTSCHED_ALLOW_WEBHOOK",
    metavar="URL",
    help="Let alerts be posted to this URL and the paths below it; repeat for several.",
)
@click.option("--alert-secrets-dir", type=_PATH, help="Directory with the files that channels name by --secret-file.")
def node(config_file: Path | None, peers: tuple[tuple[int, str], ...], **options: Any) -> None:
    """Run one node of a cluster, until SIGTERM or Ctrl-C.

    SIGTERM drains the node: it takes no new calls, hands its work to the other nodes, and exits with 0. SIGKILL loses
    nothing either, because every confirmed change is on a majority's disks. SIGHUP reloads certificates and secrets.

    \b
    Three nodes on one machine, each in a terminal of its own:
      raftsched node --id 1 --data d1 --listen 127.0.0.1:7101 --peer 2=127.0.0.1:7102 --peer 3=127.0.0.1:7103
      raftsched node --id 2 --data d2 --listen 127.0.0.1:7102 --peer 1=127.0.0.1:7101 --peer 3=127.0.0.1:7103
      raftsched node --id 3 --data d3 --listen 127.0.0.1:7103 --peer 1=127.0.0.1:7101 --peer 2=127.0.0.1:7102

    \b
    The same as a file, for --config (paths are relative to the file):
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

    Options override variables, and variables override the file. Each key has a variable: RAFTSCHED_ plus its table and
    its name, such as RAFTSCHED_NODE_ID or RAFTSCHED_RETENTION_MAX_AGE. Blanks or commas separate the items of a list.

    \b
    Exit codes: 0 drained, 1 could not start or had to stop (the last lines of the log say why), 2 wrong settings.
    """
    with reported(as_json=False):
        try:
            if len({number for number, _ in peers}) != len(peers):
                raise SettingsError("--peer names the same node twice")
            of_options = option_variables(node)
            variables = {name: text for name, text in os.environ.items() if name not in of_options}
            from_file = read_settings_file(config_file, variables)
            settings = combine({**options, "peers": dict(peers)}, from_file)
            config = node_config(settings)
        except SettingsError as error:
            is_of_file = config_file and error.setting and options.get(error.setting) is None
            raise Failure(f"{config_file}: {error}" if is_of_file else str(error), exit_code=USAGE) from error
        level = settings.get("log_level", "info").upper()
        configure_logging(settings.get("log_format", "text"), level, node=config.node_id)
        for warning in unknown_variables(os.environ, node):
            logger.warning("%s", warning)
        try:
            with claimed(config.data_dir, config.node_id, config.cluster_id):
                _run(config)
        except OtherFormat as error:
            raise not_to_be_repaired(error) from error
        except (StoreCorrupt, ImpossibleState) as error:
            advice = f"have the other nodes rebuild this one: raftsched repair --data {config.data_dir}, then start it "
            advice += "again (docs/operating/corruption.md)"
            if isinstance(error, ImpossibleState):
                # If all nodes meet the same fault, their disks are not to blame, and no node could rebuild them.
                advice += (
                    ". If the other nodes stop with the same error, the cause is not damage: leave all directories "
                    "unchanged"
                )
            raise Failure(error.message, reason=error.reason, advice=advice) from error
        except RaftschedError as error:
            raise Failure(error.message, reason=error.reason, field=error.field) from error
        except OSError as error:
            from raftsched.node import disk_relief

            raise Failure(str(error), advice=disk_relief.advice(config.data_dir)) from error


def _run(config: NodeConfig) -> None:
    # A node that is still starting has its files yet to read. Child processes would inherit SIG_IGN.
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)
    # Imported here so that the commands which only ask a cluster start without Raft and the store.
    from raftsched.api.run import run_node

    run_node(config)
