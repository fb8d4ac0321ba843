"""Manages the files in the directory of `raftsched certs`.

authority.pem is the CA bundle: the current CA's certificate and, during a rotation, the old ones. authority.key is the
current CA's private key. Each issued certificate has NAME.pem and NAME.key.
"""

import os
import re
import stat
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

from raftsched.cli.certs import signing
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.common import system
from raftsched.store.files.durable import make_directory, sync_directory

_CA_NAME = "authority"
_NAME = re.compile(r"\w[\w.@-]{0,63}", re.ASCII)


class CertificateDirectory:
    """The operations of `raftsched certs` on one directory.

    Each public method returns the certificates that it wrote, by file, and may raise Failure or OSError.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._bundle_file, self._key_file = path / f"{_CA_NAME}.pem", path / f"{_CA_NAME}.key"

    def init(self, days: int, *, is_next: bool) -> dict[Path, x509.Certificate]:
        """Creates a CA. With `is_next`, the existing CAs stay in the bundle, which starts a rotation."""
        if not is_next and (self._bundle_file.exists() or self._key_file.exists()):
            raise Failure(f"{self._path} has a CA already", advice="to rotate it: raftsched certs init --next")
        earlier = self._bundle() if is_next else []
        ca = signing.new_ca(days)
        make_directory(self._path)
        # The bundle is written before the key. A crash between the two then leaves the old key, whose certificate is
        # still in the bundle, rather than a new key without a certificate.
        _write_certificates(self._bundle_file, [ca.certificate, *earlier])
        _write_key(self._key_file, ca.key)
        return {self._bundle_file: ca.certificate}

    def issue(self, name: str, hosts: Sequence[x509.GeneralName], days: int) -> dict[Path, x509.Certificate]:
        file = self._file_of(name)
        if file.exists():
            raise Failure(f"{file} exists already", advice=f"raftsched certs renew {name}, or delete it for a new key")
        key = signing.new_key()
        request = signing.CertificateRequest(signing.subject(name), key.public_key(), hosts, is_node=bool(hosts))
        certificate = self._current_ca().sign(request, days)
        _write_key(file.with_suffix(".key"), key)
        _write_certificates(file, [certificate])
        return {file: certificate}

    def renew(self, names: Sequence[str], days: int) -> dict[Path, x509.Certificate]:
        """Signs the named certificates again with the current CA, or all certificates if `names` is empty.

        The keys are reused, so that deploying a renewal replaces a single file.
        """
        ca, bundle = self._current_ca(), self._bundle()
        present = {file: _read(file)[0] for file in map(self._file_of, names)} if names else self._signed_by(bundle)
        for file, certificate in present.items():
            if not signing.is_signed_by(certificate, bundle):
                raise Failure(f"no CA in {self._bundle_file} signed {file}", advice="delete it, and issue it again")
        renewed = {file: ca.sign(signing.request_of(one), days) for file, one in present.items()}
        for file, certificate in renewed.items():
            _write_certificates(file, [certificate])
        return renewed

    def retire(self) -> dict[Path, x509.Certificate]:
        """Removes all CAs but the current one from the bundle. Fails if a certificate still depends on an old CA."""
        present = self._current_ca().certificate
        if left := [
            file for file, one in self._signed_by(self._bundle()).items() if not signing.is_signed_by(one, [present])
        ]:
            raise Failure(
                f"these certificates are still signed by an old CA: {', '.join(map(str, left))}",
                advice="renew them with raftsched certs renew, or delete those that should stop working",
            )
        _write_certificates(self._bundle_file, [present])
        return {self._bundle_file: present}

    def _file_of(self, name: str) -> Path:
        if not _NAME.fullmatch(name) or name.lower() == _CA_NAME:
            raise Failure(
                f"NAME: {name!r} must be 1 to 64 letters, digits and . _ - @, such as node-1, and not {_CA_NAME}",
                exit_code=USAGE,
            )
        return self._path / f"{name}.pem"

    def _signed_by(self, bundle: Sequence[x509.Certificate]) -> dict[Path, x509.Certificate]:
        """Returns the issued certificates in the directory that a CA in `bundle` signed.

        The CAs' own certificates, and PEM files without a certificate, are skipped.
        """
        files = (file for file in sorted(self._path.glob("*.pem")) if b"BEGIN CERTIFICATE" in file.read_bytes())
        found = {file: _read(file)[0] for file in files}
        return {
            file: one
            for file, one in found.items()
            if one not in bundle and one.subject != one.issuer and signing.is_signed_by(one, bundle)
        }

    def _bundle(self) -> list[x509.Certificate]:
        if not self._bundle_file.exists():
            raise Failure(f"there is no {self._bundle_file}", advice="run raftsched certs init, or give --dir")
        return _read(self._bundle_file)

    def _current_ca(self) -> signing.SigningCa:
        bundle = self._bundle()
        try:
            key = serialization.load_pem_private_key(self._key_file.read_bytes(), None)
        except (ValueError, TypeError, UnsupportedAlgorithm):
            raise Failure(f"{self._key_file} is not an unencrypted key in PEM") from None
        own = [one for one in bundle if one.public_key() == key.public_key()]
        if not own:
            raise Failure(f"{self._key_file} is not the key of a CA in {self._bundle_file}")
        certificate = max(own, key=lambda one: one.not_valid_after_utc)
        if certificate.not_valid_after_utc <= datetime.now(UTC):
            raise Failure("the CA has expired", advice="rotate it: raftsched certs init --next")
        return signing.SigningCa(certificate, cast("CertificateIssuerPrivateKeyTypes", key))


def _read(file: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(file.read_bytes())
    except (ValueError, x509.InvalidVersion):
        raise Failure(f"{file} is not a certificate in PEM") from None


def _write_certificates(file: Path, certificates: Sequence[x509.Certificate]) -> None:
    content = b"".join(one.public_bytes(serialization.Encoding.PEM) for one in certificates)
    _replace(file, content, stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o644)


def _write_key(file: Path, key: CertificateIssuerPrivateKeyTypes) -> None:
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    _replace(file, key.private_bytes(*form), 0o600)


def _replace(file: Path, content: bytes, mode: int) -> None:
    """Replaces a file atomically and durably, so that a running node reads either the old or the new content.

    When run as root, it keeps the file's owner, so that the node can still read the file.
    """
    descriptor, new = tempfile.mkstemp(dir=file.parent, prefix=f".{file.name}.")
    try:
        with open(descriptor, "wb") as opened:
            opened.write(content)
            opened.flush()
            os.fchmod(descriptor, mode)
            if file.exists() and os.geteuid() == 0:
                os.fchown(descriptor, file.stat().st_uid, file.stat().st_gid)
            system.sync_file(descriptor)
        os.replace(new, file)
    finally:
        with suppress(FileNotFoundError):
            os.unlink(new)
    sync_directory(file.parent)
