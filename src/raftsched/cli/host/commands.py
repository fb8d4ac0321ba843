"""The click commands `raftsched host add` and `raftsched host install`."""

import contextlib
import json
import os
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import IO

import click

from raftsched.cli.access.admin_expiry import visible_grants
from raftsched.cli.connection import Connection, chosen_connection, connects
from raftsched.cli.host import service
from raftsched.cli.host.host_file import SECRET, HostFile, read_host_file, replacing
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, HomePath
from raftsched.cli.printing.exit_codes import CONFLICT, EXIT_CODES_HELP, USAGE, Failure, exit_on_failure, failure_of
from raftsched.client import NO_TLS, Grant, Role, SyncClient, TlsFiles, errors
from raftsched.common import system
from raftsched.inputs.validate import check_queue
from raftsched.model.errors import InvalidField
from raftsched.pki import pem

_PATH = HomePath(path_type=Path)
_OVERLAP_MS = 86_400_000
_CHECK_TIMEOUT_S = 5.0
_FILE_MAX_BYTES = 1 << 22


@click.group("host", epilog=EXIT_CODES_HELP)
def host() -> None:
    """Let a machine join as a shell worker.

    Run `host add` on an admin's machine, copy its file to the host, and run `host install` there. `raftsched hosts`
    then shows how the host's jobs fare. To remove a host, stop its service, cancel its jobs with `raftsched job cancel
    --queue NAME`, and run `raftsched token revoke host-NAME`. See docs/shell-workers.md.
    """


@host.command("add", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@click.option("--queue", "shared", multiple=True, metavar="NAME", help="A further queue to serve; repeat for several.")
@click.option(
    "--namespace",
    "only_in",
    type=NON_EMPTY,
    metavar="NAME",
    help="Namespace of the host's jobs, or '*' for all.  [default: that of your token, or default]",
)
@click.option("--output", type=_PATH, metavar="FILE", help="The file to write.  [default: NAME.host]")
@click.option("--replace", "rotates", is_flag=True, help="Give the host a new token, by default with the same scope.")
@click.option(
    "--overlap",
    "overlap_ms",
    type=DURATION,
    metavar="DURATION",
    help="With --replace, keep the old token valid for this long; 0s refuses it at once.  [default: 1d]",
)
@click.option("--certificate", type=_PATH, metavar="FILE", help="The host's client certificate, if nodes require one.")
@click.option("--key", type=_PATH, metavar="FILE", help="The private key of --certificate.")
@connects
def add(
    connection: Connection,
    name: str,
    shared: tuple[str, ...],
    only_in: str | None,
    output: Path | None,
    rotates: bool,
    overlap_ms: int | None,
    certificate: Path | None,
    key: Path | None,
) -> None:
    """Create a host's token, and write a file for `host install`.

    The host serves the queue NAME. Its token, host-NAME, can only run the jobs of its queues. The file has that token,
    and the addresses and the CA that this command uses. If the file exists and its token is valid, the token is kept.

    \b
    Examples:
      raftsched host add db1
      raftsched host add web1 --queue web
      raftsched host add db1 --replace
    """
    if overlap_ms is not None and not rotates:
        raise click.UsageError("--overlap needs --replace")
    if (certificate is None) != (key is None) or (certificate and not connection.tls):
        raise click.UsageError("--certificate and --key need each other, and a cluster with TLS")
    queues = list(dict.fromkeys((name, *shared)))
    for queue in queues:
        try:
            check_queue(queue)
        except InvalidField as error:
            raise click.UsageError(f"{queue[:70]!r} cannot be the name of a queue: {error.message}") from None
    path = output or Path(f"{name}.host")
    with connection.client() as client, _explaining_file_errors(path):
        old = next((one for one in visible_grants(client) if one.name == f"host-{name}"), None) if rotates else None
        if old and not shared:
            queues = list(old.queues)
        namespace = only_in or ((old.namespace or "*") if old else connection.default_namespace())
        tls = _tls_texts(connection.tls[0], certificate, key) if connection.tls else {}
        nodes = _nodes(connection.addresses, [node.address for node in client.status().nodes])
        draft = HostFile(name, queues, nodes, "", **tls)
        earlier = read_host_file(path.read_bytes(), str(path)) if os.path.lexists(path) else None
        if earlier and earlier.name != name:
            raise Failure(f"{path} belongs to the host {earlier.name}", exit_code=CONFLICT, advice="give --output")
        # The file is opened first, so that no token is created that could not be saved.
        with replacing(path, SECRET) as write:
            if earlier and not rotates and _is_current(connection, earlier.token, draft, namespace):
                token = earlier.token
            else:
                overlap_ms = (_OVERLAP_MS if overlap_ms is None else overlap_ms) if rotates else 0
                token = _create_token(client, draft, namespace, rotates, timedelta(milliseconds=overlap_ms) or None)
            write(replace(draft, token=token).text())
    if len(connection.tls) > 1 and not certificate:
        _warn("your own client certificate is not passed on; if the nodes require one, give --certificate and --key")
    if connection.as_json:
        click.echo(json.dumps({"file": str(path), "name": name, "queues": queues, "nodes": nodes}))
        return
    click.echo(f"wrote {path}: a token for the queues {', '.join(queues)}, and the addresses {', '.join(nodes)}")
    if overlap_ms:
        click.echo(f"an earlier token of {name} stays valid for {overlap_ms / 3_600_000:g} h")
    click.echo(f"Copy the file to {name}, and run there as root:\n  raftsched host install {shlex.quote(path.name)}")


def _nodes(given: Sequence[str], members: Sequence[str]) -> list[str]:
    """Returns the addresses for a host. Addresses that the cluster does not know, such as a balancer's, are kept."""
    return sorted(members if set(given) <= set(members) else given)


def _tls_texts(authority: Path, certificate: Path | None, key: Path | None) -> dict[str, str]:
    """Returns the TLS fields of a HostFile. Normalizing drops a private key that shares a file with the CA."""
    try:
        parts = {"authority": pem.parse_bundle(authority, pem.read_file(authority)).pem}
        if certificate and key:
            pair = pem.parse_key_pair(certificate, key, pem.read_file(certificate), pem.read_file(key))
            parts |= {"certificate": pair.chain, "key": pair.key}
    except pem.UnusableFile as error:
        raise Failure(str(error), exit_code=USAGE) from None
    return {part: text.decode() for part, text in parts.items()}


def _is_current(connection: Connection, token: str, wanted: HostFile, namespace: str) -> bool:
    """Whether the token is the host's newest one, and has the wanted scope."""
    with SyncClient(connection.addresses, credentials=connection.credentials(), token=token) as client:
        try:
            grant = client.who_am_i(linearizable=True).grant
        except errors.Unauthenticated:
            return False
    if grant is None or grant.expire_time is not None:
        return False
    scope = f"host-{wanted.name}", namespace, set(wanted.queues)
    return (grant.name, grant.namespace or "*", set(grant.queues)) == scope


def _create_token(
    client: SyncClient, wanted: HostFile, namespace: str, rotates: bool, overlap: timedelta | None
) -> str:
    return client.create_token(
        f"host-{wanted.name}", Role.HOST, namespace=namespace, queues=wanted.queues, replace=rotates, overlap=overlap
    ).token


@host.command("install", epilog=EXIT_CODES_HELP)
@click.argument("file", type=click.File("rb"))
@click.option(
    "--user",
    type=NON_EMPTY,
    help="Run the worker as this user; only root runs the jobs of other users.  [default: the earlier user, else you]",
)
@click.option("--root", type=_PATH, metavar="DIRECTORY", help="Write below this directory, and start nothing.")
@click.option("--no-start", is_flag=True, help="Only write the files, and print the worker's command.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def install(file: IO[bytes], user: str | None, root: Path | None, no_start: bool, as_json: bool) -> None:
    """Install and start this host's shell worker.

    FILE comes from `host add`; - is standard input. The command writes /etc/raftsched-host and the systemd unit
    raftsched-host. Without systemd, it prints the command that runs the worker. Repeat it after an upgrade, or with a
    new file: running commands finish, and the files of secrets are kept.

    \b
    Examples:
      raftsched host install db1.host
      ssh root@db1 raftsched host install - < db1.host
    """
    as_json = chosen_connection(as_json=as_json).as_json
    with exit_on_failure(as_json=as_json):
        if system.IS_WINDOWS:
            raise Failure(f"a shell worker {system.NEEDS_POSIX}", exit_code=USAGE)
        joined = read_host_file(file.read(_FILE_MAX_BYTES), "FILE")
        files = service.Service(joined, (root or Path("/")).absolute())
        starts = root is None and not no_start and service.has_systemd()
        with _explaining_file_errors(files.directory, "run the command as root, or give --root"):
            user = user or files.installed_user()
            if (account := system.find_account(user) if user else system.own_account()) is None:
                raise Failure(f"there is no user {user} on this machine", exit_code=USAGE, advice="give --user")
            files.check(account)
            grant = _check_token(joined)
            files.write(account)
            if starts:
                service.start()
    if as_json:
        paths = {"unit": str(files.unit), "secrets": str(files.secrets), "user_secrets": str(files.user_secrets)}
        click.echo(json.dumps({**paths, "command": files.shell_command(), "started": starts, "checked": bool(grant)}))
        return
    click.echo(f"wrote {files.directory} and {files.unit}")
    click.echo(f"Put a user's secrets in {files.user_secrets / 'USER.env'}, and those for all users in {files.secrets}")
    if starts:
        click.echo(f"{joined.name} runs its jobs as {account.name}. See its log with:\n  journalctl -u {service.NAME}")
    else:
        click.echo(f"Nothing was started. To run the worker without systemd, as {account.name}:")
        click.echo(f"  {files.shell_command()}")


def _check_token(joined: HostFile) -> Grant | None:
    """Raises Failure if the cluster refuses the token, so that an outdated file does not replace a working one."""
    with contextlib.ExitStack() as stack:
        texts = filter(None, (joined.authority, joined.certificate, joined.key))
        paths = [stack.enter_context(system.private_file(text.encode(errors="replace"))) for text in texts]
        credentials = TlsFiles(*paths) if paths else NO_TLS
        client = SyncClient(joined.nodes, credentials=credentials, token=joined.token, timeout_s=_CHECK_TIMEOUT_S)
        try:
            return stack.enter_context(client).who_am_i(linearizable=True).grant
        except errors.Unauthenticated as error:
            advice = f"write a new file with: raftsched host add {joined.name} --replace"
            raise Failure(f"the cluster refuses the file's token: {error.message}", advice=advice) from None
        except (errors.Unavailable, errors.DeadlineExceeded) as error:
            _warn(f"the worker will keep trying to connect, but now {failure_of(error, joined.nodes).message}")
            return None


@contextlib.contextmanager
def _explaining_file_errors(path: Path, if_denied: str = "") -> Iterator[None]:
    try:
        yield
    except errors.RaftschedError:
        raise
    except OSError as error:
        advice = if_denied if isinstance(error, PermissionError) else ""
        raise Failure(f"{error.filename or path}: {error.strerror}", advice=advice) from None


def _warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)
