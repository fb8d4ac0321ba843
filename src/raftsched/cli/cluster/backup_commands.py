"""`raftsched cluster backup` and `raftsched restore`.

`backup` streams a running node's state to a file or pipe, and verifies it. `restore` works offline: it turns a backup
into the data directory of one node of a new cluster.

For both commands, the backup may be a named pipe or a standard stream.
"""

import io
import secrets
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any, Literal

import click
import grpc

from raftsched.cli.cluster.node_reports import ask_nodes
from raftsched.cli.cluster.node_stubs import cluster_stub, first_response, token_metadata
from raftsched.cli.connection import Connection, chosen_connection, connects
from raftsched.cli.node.data_directory import locked
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.values import HomePath, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, UNAVAILABLE, USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import print_facts, print_json
from raftsched.cli.printing.progress import Show, progress
from raftsched.cli.printing.responses import print_response
from raftsched.client import AccessMode, NodeHealth, SyncClient
from raftsched.client.errors import RaftschedError as CallFailed
from raftsched.common import system
from raftsched.model.errors import RaftschedError
from raftsched.node import corruption_note, identity
from raftsched.node.identity import RESTORING, Identity
from raftsched.store.files.backup_file import BackupHeader, read_backup, read_backup_from
from raftsched.store.files.durable import make_directory, sync_directory
from raftsched.v1 import access_pb2, cluster_pb2

_PATH = HomePath(path_type=Path)

_STANDARD_STREAM = Path("-")
# What the access mode of a backup means for the restored cluster.
_ENFORCED = "roles are enforced. Tokens that were revoked after the backup work again\nnext: raftsched token list"
_NOT_ENFORCED = (
    "every caller may do everything, except at nodes whose settings say auth.enforce. Only the backup's tokens exist\n"
    "next: start the nodes, and follow the advice of raftsched cluster status"
)


@click.command("backup", epilog=EXIT_CODES_HELP)
@click.argument("file", type=_PATH)
@click.option("--without-quorum", is_flag=True, help="Back up a surviving node after the majority is permanently lost.")
@connects
def backup(connection: Connection, file: Path, without_quorum: bool) -> None:
    """Write the state of the running cluster to FILE.

    The backup contains everything that was committed before the command began: jobs, schedules, executions, history and
    dead letters. The node named by --node makes the backup while it keeps serving; without --node, a follower is
    preferred. FILE must not exist yet. It appears only once it is complete, synced to disk and verified.

    FILE may be a pipe, or - for standard output. The summary then goes to standard error, and only the exit code shows
    whether the backup is complete.

    With --without-quorum, the most up-to-date running node makes the backup. Changes committed just before the majority
    was lost may be missing. A node that has lost its own data, or knows that it was removed, refuses. If no node
    can run, use `raftsched salvage FILE --data DIRECTORY`.

    \b
    Examples:
      raftsched cluster backup /backups/raftsched-$(date +%F).backup
      raftsched cluster backup --without-quorum /backups/last.backup
      raftsched cluster backup - | gzip > raftsched.backup.gz
    """
    is_piped = check_target(file)
    with connection.client() as client:
        try:
            addresses = [_most_up_to_date(connection, client)] if without_quorum else _backup_order(connection, client)
            request = cluster_pb2.BackupRequest(without_quorum=without_quorum)
            with progress(connection, "a node reads its data") as show:
                write = _to_pipe if is_piped else _to_file
                source = _Source(request, connection.credentials(), show)
                address, header = write(source, addresses, file)
        except OSError as error:
            raise Failure(str(error)) from error
        except RaftschedError as error:
            raise Failure(f"cannot use the backup that arrived: {error.message}", reason=error.reason) from error
    if without_quorum:
        warn(
            f"no majority has confirmed that this backup is current. If node {header.node} was down or cut off, it "
            "lacks all changes since then, and may even have been removed; check the time of the backup's last change"
        )
    with redirect_stdout(sys.stderr if is_piped else sys.stdout):
        print_response(
            connection,
            {"file": str(file), "from": address, **backup_document(header, source.contents)},
            lambda: print_backup(header, source.contents, [("file", file), ("from", f"node {header.node}, {address}")]),
        )


def check_target(file: Path) -> bool:
    """Raises UsageError unless a backup may be written to `file`. Returns whether that is a pipe."""
    try:
        is_piped = _is_pipe(file)
        if not is_piped and file.exists():
            raise click.UsageError(f"{file} exists already")
        if not file.parent.is_dir():
            raise click.UsageError(f"there is no directory {file.parent} to write {file.name} to")
    except OSError as error:
        raise click.UsageError(f"{file}: {error.strerror}") from error
    return is_piped


def write_backup(file: Path, pieces: Iterable[bytes]) -> None:
    """Writes a backup to a pipe, or to a file that appears only once it is complete. Raises OSError."""
    if _is_pipe(file):
        with _opened_pipe(file, "wb") as pipe:
            pipe.writelines(pieces)
        return
    with _temporary_file(file) as partial:
        _write_synced(partial, pieces)
        _publish(partial, file)


def _write_synced(file: Path, pieces: Iterable[bytes]) -> None:
    with file.open("wb") as opened:
        opened.writelines(pieces)
        opened.flush()
        system.sync_file(opened.fileno())


def _publish(partial: Path, file: Path) -> BackupHeader:
    """Verifies the backup in `partial`, and renames it to `file`."""
    header = read_backup(partial)
    if file.exists():
        raise Failure(f"another command has written {file} meanwhile; the file is left unchanged")
    partial.rename(file)
    sync_directory(file.absolute().parent)
    return header


@dataclass
class _Source:
    request: cluster_pb2.BackupRequest
    credentials: grpc.ChannelCredentials | None
    show: Show
    # The summary of the backup's contents, from the node that was asked last. None until it has arrived.
    contents: cluster_pb2.BackupContents | None = None

    @contextmanager
    def pieces(self, address: str) -> Iterator[Iterator[bytes]]:
        """Requests a backup from the node at `address`, and yields its chunks. A failed call raises an SDK error."""
        with cluster_stub(address, self.credentials) as stub:
            yield self._counted(stub.Backup(self.request, metadata=token_metadata()))

    def _counted(self, pieces: Iterable[cluster_pb2.BackupResponse]) -> Iterator[bytes]:
        received_bytes = 0
        for piece in pieces:
            if not received_bytes:
                self.contents = piece.contents if piece.HasField("contents") else None
            received_bytes += len(piece.data)
            self.show(f"received {received_bytes >> 20:,} MiB")
            yield piece.data


def _to_file(source: _Source, addresses: Sequence[str], file: Path) -> tuple[str, BackupHeader]:
    """Writes the backup of the first node that can make one to `file`. Returns that node's address and the header."""

    def ask(address: str) -> str:
        with source.pieces(address) as pieces:
            _write_synced(partial, pieces)
        return address

    with _temporary_file(file) as partial:
        address = first_response(addresses, ask)
        source.show("checking the backup")
        return address, _publish(partial, file)


def _to_pipe(source: _Source, addresses: Sequence[str], file: Path) -> tuple[str, BackupHeader]:
    """Streams a backup to a pipe and verifies it on the way, without a temporary file.

    After a failure, the next node is tried only if nothing has been written to the pipe yet.
    """
    has_sent = False

    def send(data: bytes) -> None:
        nonlocal has_sent
        pipe.write(data)
        has_sent = True

    def ask(address: str) -> tuple[str, BackupHeader]:
        try:
            with source.pieces(address) as pieces:
                return address, read_backup_from(_tee(pieces, send), file)
        except CallFailed as error:
            if has_sent:
                raise Failure(
                    f"the backup was interrupted: {error.message}", advice="discard it, and repeat"
                ) from error
            raise

    with _opened_pipe(file, "wb") as pipe:
        return first_response(addresses, ask)


@contextmanager
def _temporary_file(file: Path) -> Iterator[Path]:
    """Creates a temporary file next to `file`, and deletes it on exit unless it has been renamed.

    The name is unique. If two backups to one path shared a temporary file, the slower one would keep writing to it
    after the faster one had renamed it.
    """
    partial = file.absolute().with_name(f"{file.name}.{secrets.token_urlsafe(6)}.part")

    def delete() -> None:
        with suppress(OSError):
            partial.unlink(missing_ok=True)

    with _before_termination(delete):
        partial.touch(0o600, exist_ok=False)
        try:
            yield partial
        finally:
            delete()


@contextmanager
def _before_termination(clean_up: Callable[[], None]) -> Iterator[None]:
    """Calls `clean_up` if SIGTERM or SIGHUP arrives within the block. The signal then has its usual effect."""

    def handle(number: int, _frame: object) -> None:
        clean_up()
        signal.signal(number, usual[number])
        signal.raise_signal(number)

    numbers = (signal.SIGTERM, *system.HANGUP_SIGNALS) if threading.current_thread() is threading.main_thread() else ()
    usual = {int(one): handler for one in numbers if (handler := signal.getsignal(one)) != signal.SIG_IGN}
    for number in usual:
        signal.signal(number, handle)
    try:
        yield
    finally:
        for number, handler in usual.items():
            signal.signal(number, handler)


def _backup_order(connection: Connection, client: SyncClient) -> Sequence[str]:
    """Returns the addresses to try for a backup: those that the user gave, or else all members.

    The leader comes last, because it is the busiest node.
    """
    if len(connection.nodes) == 1:
        return connection.nodes
    status = client.status()
    addresses = {node.id: node.address for node in sorted(status.nodes, key=lambda node: node.id)}
    leader = addresses.get(status.leader or 0)
    # The leader also comes last among addresses that the user gave, since RAFTSCHED_NODES usually lists the whole
    # cluster.
    return sorted(connection.nodes or addresses.values(), key=lambda address: address == leader)


def _most_up_to_date(connection: Connection, client: SyncClient) -> str:
    """Returns the address of the member with the highest applied index, ignoring those that are down or diverged.

    If the user gave exactly one address, returns that address.
    """
    if len(connection.nodes) == 1:
        return connection.nodes[0]
    reports = ask_nodes(client.status(), connection)
    applied = {
        one.dial_address: one.status.applied_index
        for one in reports
        if one.status and one.status.health not in (NodeHealth.DIVERGED, NodeHealth.NOT_A_MEMBER)
    }
    if not applied:
        raise Failure(
            "no intact node responds that is a member",
            exit_code=UNAVAILABLE,
            advice="name a running node with --node; a removed node lacks all changes since its removal",
        )
    return max(applied, key=applied.__getitem__)


@click.command("restore")
@click.argument("file", type=_PATH)
@click.option("--data", "data_dir", type=_PATH, required=True, help="Data directory to create for the new node.")
@click.option("--id", "node_id", type=WholeNumber(1, 65_535), required=True, help="Id of the new node.")
@click.option("--cluster-id", required=True, help="Name of the new cluster; must differ from the old name.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def restore(file: Path, data_dir: Path, node_id: int, cluster_id: str, as_json: bool) -> None:
    """Create a data directory for a NEW cluster from a backup.

    Run the command once for each node of the new cluster, with the same FILE, then start all nodes. FILE may be a pipe,
    or - for standard input.

    The new cluster continues from the moment of the backup, so jobs that the old cluster ran after that moment run
    again. Recurring jobs handle missed ticks by their catch-up policy. Executions that were leased to workers are
    leased again once the old sessions expire, and may run twice. The tokens and the access mode are those of the
    backup.

    \b
    Example, on three machines:
      raftsched restore r.backup --data /var/lib/raftsched --id 1 --cluster-id production-2
      raftsched restore r.backup --data /var/lib/raftsched --id 2 --cluster-id production-2
      raftsched restore r.backup --data /var/lib/raftsched --id 3 --cluster-id production-2

    \b
    Exit codes: 0 done, 1 the file is corrupt or the directory cannot be used, 2 wrong usage.
    """
    as_json = chosen_connection(as_json=as_json).as_json

    def read(take: Callable[[bytes], object]) -> BackupHeader:
        with _opened_pipe(file, "rb") as opened:
            found = read_backup_from(opened, file, take)
        if found.cluster_id == cluster_id:
            raise Failure(
                f"the backup comes from the cluster {cluster_id!r} itself",
                exit_code=USAGE,
                advice="choose another --cluster-id: nodes of the old cluster must not be mistaken for new ones",
            )
        return found

    # Imported here so that client commands start without loading the storage layer.
    from raftsched.node.restore import restore as restore_state

    with exit_on_failure(as_json=as_json):
        try:
            if not _is_pipe(file):
                # Verify a regular file first, so that a bad backup creates no directory. A pipe can be read only once.
                read(lambda _data: None)
            _refuse_if_used(data_dir)
            make_directory(data_dir)
            with locked(data_dir):
                # Check again under the lock, since a node may have started in the directory meanwhile.
                _refuse_if_used(data_dir)
                header, contents = restore_state(file, data_dir, Identity(cluster_id, node_id), read)
        except RaftschedError as error:
            raise Failure(error.message, reason=error.reason) from error
        except OSError as error:
            raise Failure(str(error)) from error
    if as_json:
        new = {"data": str(data_dir), "node_id": node_id, "new_cluster_id": cluster_id}
        print_json(new | backup_document(header, contents))
        return
    meaning = _ENFORCED if contents.access_mode == access_pb2.ACCESS_MODE_ENFORCE else _NOT_ENFORCED
    print_backup(header, contents, [("node", f"{node_id} of {cluster_id}, in {data_dir}")], access_note=f": {meaning}")


def _refuse_if_used(data_dir: Path) -> None:
    """Raises Failure if the directory already contains a node's files."""
    # The identity file, which names the directory's node and cluster, is allowed if an interrupted restore left it
    # behind.
    own = () if (data_dir / RESTORING).exists() else (identity.NAME,)
    for name in (*own, "log", "state", corruption_note.NAME):
        if (data_dir / name).exists():
            raise Failure(
                f"the data directory {data_dir} holds a {name} already",
                advice="name a new directory with --data, or move this directory's content elsewhere",
            )


def backup_document(header: BackupHeader, contents: cluster_pb2.BackupContents | None) -> dict[str, Any]:
    """Describes a backup. The header's `jobs` and `executions` count all that were ever created, even removed ones."""
    document = asdict(header) | {"time": datetime.fromtimestamp(header.now_ms / 1000, UTC)}
    if contents is None:
        return document
    mode = AccessMode(access_pb2.AccessMode.Name(contents.access_mode).removeprefix("ACCESS_MODE_"))
    return document | {"stored_jobs": contents.jobs, "stored_executions": contents.executions, "access_mode": mode}


def print_backup(
    header: BackupHeader,
    contents: cluster_pb2.BackupContents | None,
    facts: list[tuple[str, object]],
    access_note: str = "",
) -> None:
    known = backup_document(header, contents)
    print_facts(
        [
            *facts,
            ("cluster", header.cluster_id),
            ("time", known["time"]),
            ("as of entry", f"{header.index}, term {header.term}"),
            ("digest", header.digest[:12]),
            ("jobs", known.get("stored_jobs", f"at most {header.jobs}")),
            ("executions", known.get("stored_executions", f"at most {header.executions}")),
            ("size", f"{header.size} bytes"),
            ("access mode", known.get("access_mode", f"not reported by release {header.version}") + access_note),
        ]
    )


def _is_pipe(file: Path) -> bool:
    return file == _STANDARD_STREAM or file.is_fifo()


@contextmanager
def _opened_pipe(file: Path, mode: Literal["rb", "wb"]) -> Iterator[IO[bytes]]:
    """Opens the path, or a standard stream for "-". Raises UsageError for a terminal, and OSError."""
    if file != _STANDARD_STREAM:
        with file.open(mode) as opened:
            yield opened
        return
    stream = sys.stdin if mode == "rb" else sys.stdout
    if stream.isatty():
        raise click.UsageError("a terminal would garble the backup: use a pipe, and leave out the -t of exec or run")
    yield stream.buffer
    stream.buffer.flush()


def _tee(pieces: Iterator[bytes], send: Callable[[bytes], None]) -> IO[bytes]:
    """Wraps `pieces` in a readable file that also passes each piece to `send` as it is read, like tee(1)."""
    return io.BufferedReader(_TeeReader(pieces, send))


class _TeeReader(io.RawIOBase):
    def __init__(self, pieces: Iterator[bytes], send: Callable[[bytes], None]) -> None:
        self._pieces, self._send = filter(None, pieces), send
        self._piece = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._piece.readinto(buffer):
            return count
        piece = next(self._pieces, b"")
        self._send(piece)
        self._piece = io.BytesIO(piece)
        return self._piece.readinto(buffer)
