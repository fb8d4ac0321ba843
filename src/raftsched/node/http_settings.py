"""The `[http]` settings of a node, and the rule that a port which other machines can reach needs TLS and a token."""

import re
from dataclasses import dataclass, field
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from urllib.parse import urlsplit

from raftsched.model.errors import InvalidField
from raftsched.raft.peer_connection import split_address

# By default, the HTTP port is the gRPC port plus this number, and is bound to loopback.
DEFAULT_PORT_DISTANCE = 1_000
OFF = "off"
_USUAL_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class HttpSettings:
    """The settings of the HTTP port. Raises InvalidField if they are inconsistent or unsafe."""

    # "host:port", OFF, or empty for the default.
    listen: str = ""
    # The URL at which browsers reach the port, if it differs from `listen`.
    url: str = ""
    # Additional names that are accepted in the Host header.
    hosts: tuple[str, ...] = ()
    certificate: Path | None = None
    key: Path | None = None
    read_token: str = field(default="", repr=False)
    write_token: str = field(default="", repr=False)
    # Allows a port beyond loopback without TLS or a token.
    insecure: bool = False
    # Whether `auth.enforce` is set. Every caller then needs a role, so the port needs no `read_token` or `write_token`.
    is_enforced: bool = False

    def __post_init__(self) -> None:
        if (self.certificate is None) != (self.key is None):
            raise InvalidField("and http.key belong together; give both", field="http.certificate")
        if self.read_token and self.read_token == self.write_token:
            raise InvalidField("holds the write token, so readers could make changes", field="http.read_token_file")
        if self.missing_protection and not self.insecure:
            raise InvalidField(
                f"is {self.listen}, which other machines can reach, so it needs {self.missing_protection}. Give"
                " --http-certificate, --http-key and --http-write-token-file (or --auth-enforce), or accept the risk"
                " with --http-insecure",
                field="http.listen",
            )

    @property
    def has_tokens(self) -> bool:
        return bool(self.read_token or self.write_token)

    @property
    def missing_protection(self) -> str:
        """What a port beyond loopback lacks: "TLS", "a token", both, or "" if nothing."""
        if self.listen in ("", OFF) or is_loopback(split_address(self.listen)[0]):
            return ""
        needs = (("TLS", self.certificate), ("a token", self.has_tokens or self.is_enforced))
        return " and ".join(name for name, has in needs if not has)


def origin_of(url: str) -> str:
    """Returns the URL as a browser sends it in the Origin header.

    Raises ValueError unless it is only a scheme, a host and an optional port.
    """
    if not re.fullmatch(r"https?://([\w.-]+|\[[\w:.%]+\])(:[0-9]+)?/?", url, re.IGNORECASE | re.ASCII):
        raise ValueError(f"{url!r} must be a URL without a path, such as https://node-1.example.com:8100")
    parts = urlsplit(url.lower())
    netloc = parts.netloc.rpartition(":")[0] if parts.port == _USUAL_PORTS[parts.scheme] else parts.netloc
    return f"{parts.scheme}://{netloc}"


def is_loopback(host: str) -> bool:
    """Whether `host` is a loopback address or "localhost". Other names do not count, since DNS can change."""
    try:
        address = ip_address(host)
    except ValueError:
        return host.lower().removesuffix(".") == "localhost"
    return ((address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address).is_loopback
