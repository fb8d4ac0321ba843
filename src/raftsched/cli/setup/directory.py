"""Writes the directory of a new, protected cluster, and reads back what `raftsched dev` needs to run it.

    admin.env, application.env, workers.env   the nodes' addresses, the CA's path and a token
    certs/                                    the CA and the nodes' certificates, for `raftsched certs`
    node-N/                                   node.toml and every file that it names

The tokens exist only in the environment files. The nodes get their hashes, in `auth.initial_tokens_file`.
"""

import json
import os
import re
import secrets
import shlex
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftsched.cli.node.initial_tokens import initial_grant
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.setup.addresses import NodeAddress
from raftsched.common import system
from raftsched.common.access_tokens import new_token
from raftsched.common.saved_text import NotUtf8, decode_text
from raftsched.model import grants
from raftsched.model.errors import InvalidField
from raftsched.model.retention import INITIAL_BUDGET_PERCENT
from raftsched.store.files.durable import make_directory, sync_directory

ADMIN, APPLICATION, WORKERS = "admin", "application", "workers"
_CA_DAYS, _CERTIFICATE_DAYS = 3_650, 365
_PUBLIC, _SECRET = 0o644, 0o600
# As in a shell, the value ends at its closing quote or at a blank, which a comment may follow.
_TOKEN_LINE = re.compile(r"""\s*(?:export\s+)?RAFTSCHED_TOKEN=\s*(["']?)(?P<token>[^\s"']\S*?)\1(?:\s|$)""")
# The directory that cluster/systemd/raftsched-node.service lets a node write to.
_SERVICE_DATA_DIR = "/var/lib/raftsched"


@dataclass(frozen=True, slots=True)
class Plan:
    """The choices for a new cluster."""

    nodes: Sequence[NodeAddress]
    # The scope of the application's and the workers' tokens. The namespace "*" means all.
    namespace: str
    queues: Sequence[str]
    # Where the application and the workers will find the CA certificate, if not in the cluster's directory.
    ca_path: Path | None = None
    # Further hosts at which clients reach any of the nodes, such as a load balancer's.
    shared_hosts: Sequence[str] = ()


class ClusterDirectory:
    """The files of one cluster, below `path`."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self.authority = self.path / "certs" / "authority.pem"

    def settings_file(self, number: int) -> Path:
        return self.path / f"node-{number}" / "node.toml"

    def environment_file(self, name: str) -> Path:
        return self.path / f"{name}.env"

    @property
    def node_count(self) -> int:
        """The number of nodes that have a settings file; 0 unless `create` has written this directory."""
        count = 0
        while self.settings_file(count + 1).exists():
            count += 1
        return count

    def token(self, name: str) -> str:
        """Returns the token in an environment file. Raises Failure or OSError."""
        file = self.environment_file(name)
        try:
            lines = decode_text(file.read_bytes()).splitlines()
        except NotUtf8 as error:
            raise Failure(f"{file}: {error}", exit_code=USAGE) from None
        for line in reversed(lines):
            if assignment := _TOKEN_LINE.match(line):
                return assignment["token"]
        raise Failure(f"{file} has no line RAFTSCHED_TOKEN=TOKEN", exit_code=USAGE)

    def create(self, plan: Plan) -> None:
        """Writes all files, or none. Raises OSError, and Failure if the plan is invalid or a file exists."""
        tokens = {name: new_token() for name in (ADMIN, APPLICATION, WORKERS)}
        shared = {"cluster.secret": f"{secrets.token_hex(32)}\n", "initial-tokens.toml": _initial_tokens(plan, tokens)}
        numbers = range(1, len(plan.nodes) + 1)
        names = ["certs", *(f"{name}.env" for name in tokens), *(f"node-{number}" for number in numbers)]
        if taken := [name for name in names if os.path.lexists(self.path / name)]:
            raise Failure(f"{self.path} already has {', '.join(taken)}", advice="choose a new or empty directory")
        make_directory(self.path)
        # The files get their final names only when all are complete, so that a failure leaves nothing in the way.
        with tempfile.TemporaryDirectory(dir=self.path, prefix=".init-") as temporary:
            draft = Path(temporary)
            _write_nodes(draft, plan, shared)
            for name, token in tokens.items():
                ca_file = self.authority if name == ADMIN else plan.ca_path or self.authority
                _write(draft / f"{name}.env", _environment(plan.nodes, ca_file, token), _SECRET)
            # If two commands run at once, one fails to rename "certs", because a rename cannot replace a directory that
            # has files.
            for name in names:
                (draft / name).rename(self.path / name)
        sync_directory(self.path)


def _write_nodes(draft: Path, plan: Plan, shared: Mapping[str, str]) -> None:
    # Imported here so that help pages load without the cryptography library.
    from raftsched.cli.certs.directory import CertificateDirectory
    from raftsched.cli.certs.signing import host_name

    try:
        shared_hosts = [host_name(host) for host in plan.shared_hosts]
    except ValueError as error:
        raise Failure(f"--host: {error}", exit_code=USAGE) from None
    certs = CertificateDirectory(draft / "certs")
    certs.init(_CA_DAYS, is_next=False)
    cluster_id = f"raftsched-{secrets.token_hex(4)}"
    for number, node in enumerate(plan.nodes, start=1):
        name = f"node-{number}"
        hosts = [node.host, *(["localhost"] if node.is_local else [])]
        try:
            certs.issue(name, list(dict.fromkeys([*map(host_name, hosts), *shared_hosts])), _CERTIFICATE_DAYS)
        except ValueError as error:
            raise Failure(f"ADDRESS: {error}", exit_code=USAGE) from None
        make_directory(draft / name)
        for file, mode in (("authority.pem", _PUBLIC), (f"{name}.pem", _PUBLIC), (f"{name}.key", _SECRET)):
            _write(draft / name / file, (draft / "certs" / file).read_text(), mode)
        for file, text in shared.items():
            _write(draft / name / file, text, _SECRET)
        _write(draft / name / "node.toml", _settings(number, plan.nodes, cluster_id), _PUBLIC)
        sync_directory(draft / name)


def _settings(number: int, nodes: Sequence[NodeAddress], cluster_id: str) -> str:
    node = nodes[number - 1]
    shares_machine = sum(other.host == node.host for other in nodes) > 1
    data_dir = f"{_SERVICE_DATA_DIR}/node-{number}" if shares_machine else _SERVICE_DATA_DIR
    most_on_one_disk = max(Counter("" if other.is_local else other.host for other in nodes).values())
    own = {"certificate": f"node-{number}.pem", "key": f"node-{number}.key"}
    general = {
        "node_id": number,
        "cluster_id": cluster_id,
        "data_dir": "data" if node.is_local else data_dir,
        "listen": node.listen(node.port),
        "cluster_secret_file": "cluster.secret",
        "log_format": "text" if node.is_local else "json",
    }
    tables: dict[str, dict[str, Any]] = {
        "peers": {str(peer): str(address) for peer, address in enumerate(nodes, start=1)},
        "tls": own | {"authority": "authority.pem", "require_client_certificate": False},
        "http": {"listen": node.listen(node.http_port)} | own,
        "auth": {"enforce": True, "initial_tokens_file": "initial-tokens.toml"},
        "retention": {"initial_max_size": f"{INITIAL_BUDGET_PERCENT // most_on_one_disk}%"},
    }
    title = "# For `raftsched node --config node.toml`. Paths are relative to this file.\n"
    hint = "# To change the size budget after the first start, set max_size.\n"
    return title + _toml_keys(general) + _toml_tables(tables) + hint


def _initial_tokens(plan: Plan, tokens: Mapping[str, str]) -> str:
    scope: dict[str, Any] = {} if plan.namespace == grants.ANY else {"namespace": plan.namespace}
    scope["queues"] = list(plan.queues)
    roles = {
        ADMIN: {"role": "admin"},
        APPLICATION: {"role": "application"} | scope,
        WORKERS: {"role": "worker"} | scope,
    }
    tables = {name: role | {"sha256": grants.token_hash(tokens[name]).hex()} for name, role in roles.items()}
    try:
        for name, table in tables.items():
            initial_grant(name, table)
    except InvalidField as error:
        raise Failure(f"--{error.field.removesuffix('s')}: {error.message}", exit_code=USAGE) from None
    title = (
        "# The cluster creates these tokens once, at its first start. Later, use `raftsched token` to change them.\n"
    )
    return title + _toml_tables(tables)


def _environment(nodes: Sequence[NodeAddress], ca_file: Path, token: str) -> str:
    """Returns lines that a shell, systemd and Docker read alike: no `export`, no blanks and no quotes.

    Only a path with special characters is quoted. Docker would take those quotes as part of the path.
    """
    return (
        f"RAFTSCHED_NODES={','.join(map(str, nodes))}\n"
        f"RAFTSCHED_TLS_AUTHORITY={shlex.quote(str(ca_file))}\n"
        f"RAFTSCHED_TOKEN={token}\n"
    )


def _toml_tables(tables: Mapping[str, Mapping[str, Any]]) -> str:
    return "".join(f"\n[{name}]\n{_toml_keys(table)}" for name, table in tables.items())


def _toml_keys(table: Mapping[str, Any]) -> str:
    # JSON and TOML spell numbers, booleans, ASCII strings and their lists alike.
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())


def _write(file: Path, text: str, mode: int) -> None:
    """Creates a file with exactly `mode`, whatever the umask. Its directory is closed to other users meanwhile."""
    with file.open("xb") as opened:
        os.fchmod(opened.fileno(), mode)
        opened.write(os.fsencode(text))
        opened.flush()
        system.sync_file(opened.fileno())
