"""Builds members whose ports follow from given settings, for tests of the cluster's protection."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from raftsched.dispatch.cluster_view import PeerView
from raftsched.node.auth_settings import AuthSettings
from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.own_ports import own_ports

MUTUAL_TLS = TlsFiles(Path(), Path(), Path())
TLS = replace(MUTUAL_TLS, require_client_certificate=False)
ENFORCES = AuthSettings(enforce=True)
SECRET = CredentialStatus(has_secret=True, requires_secret=True)
OPTIONAL_SECRET = CredentialStatus(has_secret=True)
NO_SECRET = CredentialStatus()


def member(number: int, secret: CredentialStatus = NO_SECRET, host: str = "0.0.0.0", **settings: Any) -> PeerView:
    address = f"10.0.0.{number}:7100"
    config = NodeConfig(number, Path(), f"{host}:7100", {number: address}, **settings)
    return PeerView(number, address, True, 0, ports=own_ports(config, secret), secret_ids=secret.secret_ids)
