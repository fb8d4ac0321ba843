"""A node's `[auth]` settings.

They apply to this node's callers in addition to the cluster's replicated grants, and to its access mode, which says
whether roles are enforced.
"""

from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Address, IPv6Network, ip_address

from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model.errors import InvalidField


@dataclass(frozen=True, slots=True)
class AuthSettings:
    """The settings. Raises InvalidField if those for proxies are incomplete or unsafe."""

    # A token with the admin role in all namespaces, valid only on this node.
    admin_token: str = field(default="", repr=False)
    # Whether this node enforces roles regardless of the cluster's access mode.
    enforce: bool = False
    # The HTTP header in which an authenticating proxy names the user, and the networks from which that header is
    # trusted.
    user_header: str = ""
    trusted_proxies: tuple[IPv4Network | IPv6Network, ...] = ()
    # The grants that a new cluster starts with (api/access/initial_grants.py).
    initial_grants: tuple[PutGrant, ...] = field(default=(), repr=False)

    def __post_init__(self) -> None:
        if bool(self.user_header) != bool(self.trusted_proxies):
            raise InvalidField("and auth.trusted_proxies belong together; give both", field="auth.user_header")
        if any(network.prefixlen == 0 for network in self.trusted_proxies):
            raise InvalidField("would let anybody pose as anybody; name the proxies", field="auth.trusted_proxies")

    def trusts(self, host: str) -> bool:
        """Whether the host is a trusted proxy."""
        try:
            address = ip_address(host)
        except ValueError:
            return False
        address = (address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address
        return any(address in network for network in self.trusted_proxies)
