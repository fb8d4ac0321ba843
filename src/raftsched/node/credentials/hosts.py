"""Reads and tests the hosts for which a node's certificate is valid."""

import ssl
from collections.abc import Sequence
from contextlib import suppress

from cryptography import x509

from raftsched.pki.handshake import parsed_leaf, presenting, shake_hands
from raftsched.pki.pem import KeyPair, UnusableFile, trust


def check_host(pair: KeyPair, hosts: Sequence[str]) -> None:
    """Checks that a client accepts the certificate for at least one of the hosts."""
    server, client = presenting(pair), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trust(client, pair.leaf)
    for host in hosts:
        # ValueError is raised for a malformed host name, which no certificate can match.
        with suppress(ssl.SSLError, ValueError):
            shake_hands(server, client, host.removesuffix(".").replace("*", "any"))
            return
    named = ", ".join(hosts_of(pair)) or "no host"
    raise UnusableFile(pair.path, "host", f"{pair.path} is not valid for {' or '.join(hosts)}; it names {named}")


def hosts_of(pair: KeyPair) -> list[str]:
    """Returns the hosts among the leaf's subject alternative names, or else its common name."""
    if (leaf := parsed_leaf(pair)) is None:
        return []
    try:
        extensions = [one.value for one in leaf.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
        hosts = [name for names in extensions for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]
        common_names = leaf.subject.get_attributes_for_oid(x509.OID_COMMON_NAME)
    except (x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        # The hosts stay unknown. That is no error, because OpenSSL may accept a certificate that this parser rejects.
        return []
    return [str(name.value) for name in hosts] or [str(name.value) for name in common_names]
