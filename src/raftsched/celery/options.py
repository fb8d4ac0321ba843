"""Reads the broker's URL and options, and translates Celery's names of queues and tasks."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.transport.addresses import chosen_addresses, host_and_port
from raftsched.client.transport.pem_files import PemFiles, files_from_environment
from raftsched.model import limits

SCHEME = "raftsched"
_EXAMPLE_URL = "raftsched://a:7100/b:7100/c:7100"
_OWN_OPTIONS: dict[str, tuple[tuple[type, ...], str]] = {
    "namespace": ((str,), "a string"),
    "token": ((str,), "a string"),
    "send_timeout": ((int, float), "a number of seconds"),
    "shared_rate_limits": ((bool,), "True or False"),
    "beat": ((bool,), "True or False"),
}
# kombu itself reads the first of these. The others tune connections or redelivery on other brokers, and may stay.
_HARMLESS_OPTION = re.compile(
    r"max_retries|interval_(start|step|max)|connect_retries_timeout|errback|callback"
    r"|visibility_timeout|unacked_\w+|ack_emulation|fanout_(prefix|patterns)|sep|socket_\w+|retry_on_timeout"
    r"|retry_policy|health_check_interval|max_connections|client_name|master_name|sentinel_kwargs|confirm_publish"
    r"|confirm_timeout|(read|write)_timeout|client_properties|polling_interval|wait_time_seconds|region"
)
_USE_NAMESPACE = 'would not separate applications: set "namespace" instead'
_REFUSED_OPTIONS = {
    "global_keyprefix": _USE_NAMESPACE,
    "queue_name_prefix": _USE_NAMESPACE,
    "priority_steps": "belongs to Redis, where priority 0 runs first. Here 9 runs first: reverse the priorities, and "
    "remove the option",
    "queue_order_strategy": "cannot be honoured, because a worker serves its queues in turns: use priorities, of which "
    "9 runs first, and remove the option",
}
# The keys of `broker_use_ssl` for RabbitMQ. Those for Redis have the prefix "ssl_".
_TLS_KEYS = ("ca_certs", "certfile", "keyfile")
_NAMESPACE = re.compile(rf"[a-z0-9-]{{1,{limits.NAMESPACE_MAX_LENGTH}}}")
_NOT_IN_QUEUES = re.compile(r"[^a-z0-9._-]")
_NOT_IN_HANDLERS = re.compile(r"[^A-Za-z0-9_.:/-]")
_DIGEST_LENGTH = 8


@dataclass(frozen=True, slots=True, repr=False)
class Options:
    """How an application reaches its cluster. None stands for the SDK's default, from the RAFTSCHED_* variables."""

    addresses: tuple[str, ...]
    namespace: str = "default"
    token: str | None = None
    # The arguments of TlsFiles.
    tls_files: tuple[str, ...] | None = None
    send_timeout: float | None = None
    # Whether a task's `rate_limit` applies to all workers together.
    shared_rate_limits: bool = False
    # Whether workers register the entries of `beat_schedule` as schedules.
    beat: bool = True

    def queue(self, name: str) -> str:
        """Returns the cluster's queue for one of Celery's. All namespaces share the queues, so each adds its name."""
        whole = name if self.namespace == "default" else f"{self.namespace}.{name}"
        return _valid_name(whole, _NOT_IN_QUEUES, limits.QUEUE_MAX_LENGTH)


def handler_of(task_name: str) -> str:
    return _valid_name(task_name, _NOT_IN_HANDLERS, limits.HANDLER_MAX_LENGTH)


def application_of(main: str) -> str:
    """Returns the owner of an application's schedules. With the cluster's prefix, it must be a valid queue name."""
    return _valid_name(f"celery.{main}", _NOT_IN_QUEUES, limits.QUEUE_MAX_LENGTH - len("tasks."))


@lru_cache(maxsize=4_096)
def _valid_name(name: str, invalid: re.Pattern[str], max_length: int) -> str:
    """Returns a valid name unchanged. Any other gets a digest, so that `build:large` and `build/large` stay apart."""
    if 0 < len(name) <= max_length and not invalid.search(name):
        return name
    digest = hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:_DIGEST_LENGTH]
    return f"{invalid.sub('_', name.lower())[: max_length - _DIGEST_LENGTH - 1]}-{digest}"


def read_options(url: str, transport_options: Mapping[str, Any], use_ssl: object) -> Options:
    """Takes Celery's settings `broker_url`, `broker_transport_options` and `broker_use_ssl`. Raises InvalidField."""
    own = {name: value for name, value in transport_options.items() if _is_own_option(name, value)}
    if not _NAMESPACE.fullmatch(own.get("namespace", "default")):
        raise InvalidField("must be 1–63 characters of [a-z0-9-]", field=_field("namespace"))
    if not own.get("send_timeout", 1) > 0:
        raise InvalidField("must be longer than 0 seconds", field=_field("send_timeout"))
    return Options(_addresses(url), tls_files=_tls_files(use_ssl), **own)


def _field(option: str) -> str:
    return f"broker_transport_options[{option!r}]"


def _is_own_option(name: str, value: object) -> bool:
    if value is None or _HARMLESS_OPTION.fullmatch(name) or (name, value) == ("queue_order_strategy", "round_robin"):
        return False
    if name not in _OWN_OPTIONS:
        unknown = f"is unknown: the options are {', '.join(_OWN_OPTIONS)}"
        raise InvalidField(_REFUSED_OPTIONS.get(name, unknown), field=_field(name))
    types, description = _OWN_OPTIONS[name]
    if not isinstance(value, types):
        raise InvalidField(f"must be {description}", field=_field(name))
    return True


def _addresses(url: str) -> tuple[str, ...]:
    """The messages do not quote the URL, which may still be that of the former broker, with its password."""
    scheme, _, nodes = url.strip().partition("://")
    if scheme != SCHEME:
        raise InvalidField(f"must look like {_EXAMPLE_URL}, as long as broker_transport is set", field="broker_url")
    if "@" in nodes:
        raise InvalidField(f"takes no credentials: set RAFTSCHED_TOKEN or {_field('token')}", field="broker_url")
    addresses = [address for address in nodes.split("/") if address]
    if not all(host_and_port(address) and not re.search(r"[,;\s]", address) for address in addresses):
        message = f"must list the nodes as host:port, with slashes between them: {_EXAMPLE_URL}"
        raise InvalidField(message, field="broker_url")
    return chosen_addresses(addresses or None)


def _tls_files(use_ssl: object) -> tuple[str, ...] | None:
    given = {key.removeprefix("ssl_"): value for key, value in use_ssl.items()} if isinstance(use_ssl, Mapping) else {}
    if not given.get("ca_certs"):
        if use_ssl and files_from_environment(PemFiles) is None:
            message = 'needs "ca_certs", the file of the nodes\' certificate authority, or RAFTSCHED_TLS_AUTHORITY'
            raise InvalidField(message, field="broker_use_ssl")
        return None
    if bool(given.get("certfile")) != bool(given.get("keyfile")):
        raise InvalidField('needs both "certfile" and "keyfile", or neither', field="broker_use_ssl")
    return tuple(str(given[key]) for key in _TLS_KEYS if given.get(key))
