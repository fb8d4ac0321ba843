"""The settings of a node's HTTP port, and the rule for who may be able to reach it."""

import re
from dataclasses import dataclass, field
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from urllib.parse import urlsplit

from raftsched.model.errors import InvalidField
from raftsched.raft.peer_connection import split_address

# By default the port lies this far above the gRPC port, on loopback.
DEFAULT_PORT_DISTANCE = 1_000
OFF = "off"
_USUAL_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class HttpSettings:
    """Raises InvalidField."""

    # "host:port", OFF, or empty for the default.
    listen: str = ""
    # Where browsers reach the port, if not at `listen`.
    url: str = ""
    # Further names that the Host header may hold.
    hosts: tuple[str, ...] = ()
    certificate: Path | None = None
    key: Path | None = None
    read_token: str = field(default="", repr=False)
    write_token: str = field(default="", repr=False)
    # Allows a port that lacks TLS or tokens where it would need them.
    insecure: bool = False
    # The node enforces roles by its own settings, so the port needs no token files.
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
        """Names what a port beyond loopback lacks; empty if nothing."""
        if self.listen in ("", OFF) or is_loopback(split_address(self.listen)[0]):
            return ""
        needs = (("TLS", self.certificate), ("a token", self.has_tokens or self.is_enforced))
        return " and ".join(name for name, has in needs if not has)


def origin_of(url: str) -> str:
    """The URL as a browser spells it in the Origin header. Raises ValueError if it is more or less than an origin."""
    if not re.fullmatch(r"https?://([\w.-]+|\[[\w:.%]+\])(:[0-9]+)?/?", url, re.IGNORECASE | re.ASCII):
        raise ValueError(f"{url!r} must be a URL without a path, such as https://node-1.example.com:8100")
    parts = urlsplit(url.lower())
    authority = parts.netloc.rpartition(":")[0] if parts.port == _USUAL_PORTS[parts.scheme] else parts.netloc
    return f"{parts.scheme}://{authority}"


def is_loopback(host: str) -> bool:
    """No name but localhost counts, since another may lead elsewhere tomorrow."""
    try:
        address = ip_address(host)
    except ValueError:
        return host.lower().removesuffix(".") == "localhost"
    return ((address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address).is_loopback
