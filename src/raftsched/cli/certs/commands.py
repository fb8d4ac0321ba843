"""The click commands of `raftsched certs`. They work only on local files, and never contact a cluster."""

import functools
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftsched.cli.connection import chosen_connection
from raftsched.cli.parsing.values import HomePath, WholeNumber
from raftsched.cli.printing.exit_codes import Failure, exit_on_failure
from raftsched.cli.printing.output import print_json

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

    from raftsched.cli.certs.directory import CertificateDirectory

    Written = dict[Path, Certificate]

_MAX_DAYS = 36_500


def _days_option(default: int) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    kind = WholeNumber(1, _MAX_DAYS)
    return click.option(
        "--days", type=kind, default=default, show_default=True, help="Number of days until it expires."
    )


def _writes_certificates(function: Callable[..., "Written"]) -> Callable[..., None]:
    """Decorates a command: adds --dir and --json, passes the CertificateDirectory, and prints the returned
    certificates.
    """

    @click.option(
        "--dir",
        "path",
        type=HomePath(path_type=Path, file_okay=False),
        envvar="RAFTSCHED_CERTS_DIR",
        default="certs",
        help="Directory of the CA and its certificates.  [default: RAFTSCHED_CERTS_DIR, else certs]",
    )
    @click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
    @functools.wraps(function)
    def in_directory(path: Path, as_json: bool, **options: Any) -> None:
        # Imported here so that help pages load without the cryptography library.
        from raftsched.cli.certs.directory import CertificateDirectory

        as_json = chosen_connection(as_json=as_json).as_json
        with exit_on_failure(as_json=as_json):
            try:
                written = function(CertificateDirectory(path), **options)
            except OSError as error:
                raise Failure(f"{error.filename or path}: {error.strerror}") from error
            _print(written, as_json)

    return in_directory


def _print(written: "Written", as_json: bool) -> None:
    facts = [
        {
            "file": str(file),
            "subject": one.subject.rfc4514_string(),
            "expire_time": f"{one.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}",
        }
        for file, one in written.items()
    ]
    if as_json:
        print_json({"certificates": facts})
    else:
        lines = [f"wrote {one['file']}: {one['subject']}, valid until {one['expire_time']}" for one in facts]
        click.echo("\n".join(lines) or "there are no certificates to renew")


@click.group("certs")
def certs() -> None:
    """Create and renew certificates and cluster secrets.

    The commands work on a local directory, and need no cluster. See docs/operating/tls.md.
    """


@certs.command("init")
@click.option("--next", "is_next", is_flag=True, help="Start a CA rotation: add a new CA to the directory.")
@_days_option(3_650)
@_writes_certificates
def init(directory: "CertificateDirectory", is_next: bool, days: int) -> "Written":
    """Create a certificate authority (CA).

    The command writes authority.pem and authority.key. Copy authority.pem to all nodes, workers and clients. Keep
    authority.key off their machines.

    With --next, a new CA signs from now on. The old CA stays trusted in authority.pem until `certs retire`.

    \b
    Examples:
      raftsched certs init
      raftsched certs init --next
    """
    return directory.init(days, is_next=is_next)


@certs.command("issue")
@click.argument("name")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="Host name or IP address of the node; repeat for each. Makes the certificate valid for a node.",
)
@_days_option(365)
@_writes_certificates
def issue(directory: "CertificateDirectory", name: str, hosts: tuple[str, ...], days: int) -> "Written":
    """Issue a certificate and its key: NAME.pem and NAME.key.

    A certificate without --host is for a client or worker, and cannot act as a node. A certificate never expires later
    than its CA.

    \b
    Examples:
      raftsched certs issue node-1 --host 10.0.0.1 --host node-1.example.org
      raftsched certs issue billing
    """
    from raftsched.cli.certs.signing import host_name

    try:
        names = list(dict.fromkeys(map(host_name, hosts)))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--host") from None
    return directory.issue(name, names, days)


@certs.command("renew")
@click.argument("names", nargs=-1, metavar="[NAME]...")
@_days_option(365)
@_writes_certificates
def renew(directory: "CertificateDirectory", names: tuple[str, ...], days: int) -> "Written":
    """Renew the named certificates, or all in the directory.

    Subjects, hosts and keys stay the same. To rotate a certificate, copy the new NAME.pem over the old file. Nodes,
    workers and clients need no restart.

    \b
    Examples:
      raftsched certs renew
      raftsched certs renew node-1 --days 90
    """
    return directory.renew(names, days)


@certs.command("retire")
@_writes_certificates
def retire(directory: "CertificateDirectory") -> "Written":
    """Finish a CA rotation: stop trusting the old CAs.

    The command removes the old CAs from authority.pem. It fails while a certificate in the directory is still signed by
    one of them.

    \b
    Examples:
      raftsched certs retire
    """
    return directory.retire()


@certs.command("secret")
def secret() -> None:
    """Print a new cluster secret, for the nodes' --cluster-secret-file.

    \b
    Examples:
      raftsched certs secret
    """
    generated = secrets.token_hex(32)
    if chosen_connection().as_json:
        print_json({"secret": generated})
    else:
        click.echo(generated)
