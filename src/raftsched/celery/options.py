"""Reads the broker's URL and options, and translates Celery's names of queues and tasks."""

import contextlib
import difflib
import hashlib
import logging
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any
from urllib.parse import parse_qsl

from raftsched.client.errors import InvalidField
from raftsched.client.transport.addresses import chosen_addresses, host_and_port
from raftsched.client.transport.pem_files import PemFiles, files_from_environment
from raftsched.model import limits

logger = logging.getLogger(__name__)

SCHEME = "raftsched"
_EXAMPLE_URL = "raftsched://a:7100/b:7100/c:7100"
# The types of each option, and their description. Any option may also be text, as it is in the URL's query.
_OWN_OPTIONS: dict[str, tuple[tuple[type, ...], str]] = {
    "namespace": ((str,), "a string"),
    "global_keyprefix": ((str,), "a string"),
    "queue_name_prefix": ((str,), "a string"),
    "token": ((str,), "a string"),
    "send_timeout": ((int, float), "a number of seconds"),
    "fair_shares": ((bool,), "True or False"),
    "priority_order": ((str,), "a string"),
    "priority_steps": ((list, tuple, range, str), "a list of priorities"),
    "queue_order_strategy": ((str,), "a string"),
    "hide_arguments": ((bool,), "True or False"),
    "keep_for": ((int, float), "a number of seconds"),
    "visibility_timeout": ((object,), "a number of seconds"),
    "shared_rate_limits": ((bool,), "True or False"),
    "beat": ((bool,), "True or False"),
    "backend_cleanup": ((bool,), "True or False"),
}
# The options that concern the result backend.
_BACKEND_OPTIONS = ("namespace", "token", "send_timeout")
# Of Redis's options for its backend, Celery applies the first itself, and a chord's results are always in order.
_HONOURED_REDIS_OPTIONS = ("global_keyprefix", "result_chord_ordered")
# Celery's settings `redis_*`, which describe a connection to Redis, and those of their defaults that are not empty.
_REDIS_SETTINGS = (
    *("host", "port", "db", "username", "password", "client_name", "max_connections", "retry_on_timeout"),
    *("socket_timeout", "socket_connect_timeout", "socket_keepalive"),
    *("backend_use_ssl", "backend_health_check_interval", "backend_credential_provider"),
)
_REDIS_DEFAULTS = {"socket_timeout": 120.0}
# kombu reads these itself, when it connects.
_KOMBU_OPTIONS = ("max_retries", "interval_start", "interval_step", "interval_max", "connect_retries_timeout")
# These tune connections or redelivery on other brokers. They are not taken for misspellings, and the URL may have them.
_HARMLESS_OPTION = re.compile(
    r"unacked_\w+|ack_emulation|fanout_(prefix|patterns)|sep|socket_\w+|retry_on_timeout"
    r"|retry_policy|health_check_interval|max_connections|client_name|master_name|sentinel_kwargs|confirm_publish"
    r"|confirm_timeout|(read|write)_timeout|client_properties|polling_interval|wait_time_seconds|region"
)
_CHOICES = {"priority_order": ("redis", "rabbitmq"), "queue_order_strategy": ("round_robin", "priority", "sorted")}
# The keys of `broker_use_ssl` for RabbitMQ. Those for Redis have the prefix "ssl_".
_TLS_KEYS = ("ca_certs", "certfile", "keyfile")
_NAMESPACE = re.compile(rf"[a-z0-9-]{{1,{limits.NAMESPACE_MAX_LENGTH}}}")
_NOT_IN_NAMESPACES = re.compile(r"[^a-z0-9-]|^default$")
_NOT_IN_QUEUES = re.compile(r"[^a-z0-9._-]")
_NOT_IN_HANDLERS = re.compile(r"[^A-Za-z0-9_.:/-]")
_DIGEST_LENGTH = 8
_DEFAULT_GRACE_S = limits.AT_MOST_ONCE_GRACE_DEFAULT_MS / 1000
_BOOLEANS = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)
# How similar an unknown option must be to a known one to count as its misspelling, from 0 to 1.
_MISSPELLING = 0.85


@dataclass(frozen=True, slots=True, repr=False)
class Options:
    """How an application reaches its cluster. None stands for the SDK's default, from the RAFTSCHED_* variables."""

    addresses: tuple[str, ...]
    namespace: str = "default"
    token: str | None = None
    # The arguments of TlsFiles.
    tls_files: tuple[str, ...] | None = None
    send_timeout: float | None = None
    # The grace time: for how many seconds the cluster waits for a silent worker's running tasks.
    visibility_timeout: float = _DEFAULT_GRACE_S
    # Whether the names of tasks share a queue's slot time. Otherwise its tasks start in their order.
    fair_shares: bool = False
    # "redis" or "rabbitmq", or empty if the application has not said it, and may use no priorities.
    priority_order: str = ""
    priority_steps: tuple[int, ...] = (0, 3, 6, 9)
    # Only "round_robin" suits a worker with several queues.
    queue_order_strategy: str = "round_robin"
    # Whether all messages count as having hidden arguments (hiding.py).
    hide_arguments: bool = False
    # The seconds for which a finished job is kept. 0 selects the cluster's retention, and None the default of jobs.py.
    keep_for: float | None = None
    # Whether a task's `rate_limit` applies to all workers together.
    shared_rate_limits: bool = False
    # Whether workers register the entries of `beat_schedule` as schedules. For None, see `options_for_entries`.
    beat: bool | None = None
    # Whether they add Celery's cleanup of old results even if `beat_schedule` is empty.
    backend_cleanup: bool = False

    def queue(self, name: str) -> str:
        """Returns the cluster's queue for one of Celery's. All namespaces share the queues, so each adds its name."""
        whole = name if self.namespace == "default" else f"{self.namespace}.{name}"
        return _valid_name(whole, _NOT_IN_QUEUES, limits.QUEUE_MAX_LENGTH)


def handler_of(task_name: str) -> str:
    return _valid_name(task_name, _NOT_IN_HANDLERS, limits.HANDLER_MAX_LENGTH)


def is_handler_under(handler: str, prefix: str) -> bool:
    """Whether `handler_of` can have made the handler from a name that begins with `prefix`."""
    return handler.startswith((prefix, _NOT_IN_HANDLERS.sub("_", prefix.lower())))


def application_of(main: str) -> str:
    """Returns the owner of an application's schedules. With the cluster's prefix, it must be a valid queue name."""
    return _valid_name(f"celery.{main}", _NOT_IN_QUEUES, limits.QUEUE_MAX_LENGTH - len("tasks."))


@lru_cache(maxsize=4_096)
def _valid_name(name: str, invalid: re.Pattern[str], max_length: int, filler: str = "_") -> str:
    """Returns a valid name unchanged. Any other gets a digest, so that `build:large` and `build/large` stay apart."""
    if 0 < len(name) <= max_length and not invalid.search(name):
        return name
    digest = hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:_DIGEST_LENGTH]
    return f"{invalid.sub(filler, name.lower())[: max_length - _DIGEST_LENGTH - 1]}-{digest}"


def read_options(url: str, transport_options: Mapping[str, Any], use_ssl: object) -> Options:
    """Takes Celery's settings `broker_url`, `broker_transport_options` and `broker_use_ssl`. Raises InvalidField.

    The URL's query takes precedence, because the URL is the one setting that every application lets its operator set.
    """
    addresses, query = _addresses(url), _query(url)
    own: dict[str, Any] = {}
    for name, value in {**transport_options, **query}.items():
        field = _url_field(name) if name in query else _field(name)
        if value is not None and name in _OWN_OPTIONS:
            own[name] = _checked(name, _typed(value, *_OWN_OPTIONS[name], field), field)
        elif value is not None:
            _check_foreign_option(name, field, is_in_url=name in query)
    # Only Redis has these two.
    if "priority_steps" in own or own.get("queue_order_strategy", "round_robin") != "round_robin":
        own.setdefault("priority_order", "redis")
    # These separated applications on Redis and SQS.
    if prefix := own.pop("global_keyprefix", "") + own.pop("queue_name_prefix", ""):
        own.setdefault("namespace", _valid_name(prefix, _NOT_IN_NAMESPACES, limits.NAMESPACE_MAX_LENGTH, "-"))
    return Options(addresses, tls_files=_tls_files(use_ssl), **own)


def read_backend_options(url: str, transport_options: Mapping[str, Any], of_broker: Options | None) -> Options:
    """Takes `result_backend` and `result_backend_transport_options`. Raises InvalidField.

    What they do not set comes from the broker's options, if the broker is a cluster. Other backends' options may stay.
    """
    given = {name: value for name in _BACKEND_OPTIONS if (value := transport_options.get(name)) is not None}
    try:
        for name in transport_options.keys() - {*_BACKEND_OPTIONS}:
            if difflib.get_close_matches(str(name).lower(), _BACKEND_OPTIONS, 1, _MISSPELLING):
                raise InvalidField(f"is unknown: the options are {', '.join(_BACKEND_OPTIONS)}", field=_field(name))
        own, named = read_options(url, given, None), {*given, *_query(url)}
    except InvalidField as error:
        message, field = (
            text.replace("broker_url", "result_backend").replace("broker_transport_o", "result_backend_transport_o")
            for text in (error.message, error.field)
        )
        raise InvalidField(message, field=field) from None
    if of_broker is None:
        return own
    if own.namespace != "default" and of_broker.namespace == "default":
        named.add("namespace")
    has_addresses = url.strip().partition("://")[2].partition("?")[0].strip("/")
    changes = {name: getattr(own, name) for name in _BACKEND_OPTIONS if name in named}
    return replace(of_broker, addresses=own.addresses if has_addresses else of_broker.addresses, **changes)


def warn_of_redis_settings(conf: Mapping[str, Any], url: str, broker_url: str) -> None:
    """Names the settings that had an effect on Redis's result backend, and have none on this one.

    The two URLs are often the same, so options that the broker's URL has too are not meant for the backend.
    """
    names = [
        f"redis_{one}" for one in _REDIS_SETTINGS if (conf.get(f"redis_{one}") or None) != _REDIS_DEFAULTS.get(one)
    ]
    in_url = _query(url).keys() - dict(parse_qsl(broker_url.partition("?")[2], keep_blank_values=True))
    given = {"result_backend": in_url, "result_backend_transport_options": conf["result_backend_transport_options"]}
    for setting, options in given.items():
        ignored = {*(options or ())} - {*_BACKEND_OPTIONS, *_HONOURED_REDIS_OPTIONS}
        names += sorted(f"{setting}[{option!r}]" for option in ignored)
    if names:
        logger.warning(
            "the result backend ignores %s; its options are %s", ", ".join(names), ", ".join(_BACKEND_OPTIONS)
        )


def kombu_options(url: str) -> dict[str, object]:
    """Returns the options of the URL's query that kombu reads itself. Raises InvalidField."""
    texts = {name: text for name, text in _query(url).items() if name in _KOMBU_OPTIONS}
    return {name: _typed(text, (int, float), "a number", _url_field(name)) for name, text in texts.items()}


def _field(option: str) -> str:
    return f"broker_transport_options[{option!r}]"


def _url_field(option: str) -> str:
    return f"broker_url[{option!r}]"


def _query(url: str) -> dict[str, str]:
    options: dict[str, str] = {}
    for name, text in parse_qsl(url.strip().partition("?")[2], keep_blank_values=True):
        if name == "token":
            raise _no_credentials()
        if options.setdefault(name, text) != text:
            raise InvalidField("is given twice", field=_url_field(name))
    return options


def _typed(value: object, types: tuple[type, ...], description: str, field: str) -> Any:
    """Returns the value, or what its text stands for."""
    if isinstance(value, types):
        return value
    if isinstance(value, str):
        if bool in types and value.lower() in _BOOLEANS:
            return _BOOLEANS[value.lower()]
        for number in (kind for kind in (int, float) if kind in types):
            with contextlib.suppress(ValueError):
                return number(value)
    raise InvalidField(f"must be {description}", field=field)


def _checked(name: str, value: Any, field: str) -> Any:
    if name == "namespace" and not _NAMESPACE.fullmatch(value):
        raise InvalidField("must be 1–63 characters of [a-z0-9-]", field=field)
    if name == "visibility_timeout":
        return _grace_s(value, field)
    if name == "send_timeout" and not value > 0:
        raise InvalidField("must be longer than 0 seconds", field=field)
    if name in _CHOICES and value not in _CHOICES[name]:
        raise InvalidField(f"must be one of {', '.join(_CHOICES[name])}", field=field)
    if name == "keep_for" and value and not limits.RETENTION_AGE_MIN_MS <= value * 1000 <= limits.RETENTION_AGE_MAX_MS:
        raise InvalidField("must be from 1 second to 10 years, or 0 for the cluster's retention", field=field)
    return _priority_steps(value, field) if name == "priority_steps" else value


def _grace_s(value: Any, field: str) -> float:
    """Clamps the grace time to what the cluster allows."""
    if value is None:
        return _DEFAULT_GRACE_S
    with contextlib.suppress(TypeError, ValueError, OverflowError):
        if not math.isnan(seconds := float(value)):
            return min(max(seconds, 1.0), limits.AT_MOST_ONCE_GRACE_MAX_MS / 1000)
    raise InvalidField("must be a number of seconds", field=field)


def _priority_steps(value: Any, field: str) -> tuple[int, ...]:
    description = "a list of priorities in ascending order, such as [0, 3, 6, 9]"
    items = value.strip("[]").split(",") if isinstance(value, str) else value
    steps = [_typed(item, (int,), description, field) for item in items]
    if not steps or steps[0] < 0 or steps != sorted(steps):
        raise InvalidField(f"must be {description}", field=field)
    return tuple(steps)


def _check_foreign_option(name: str, field: str, *, is_in_url: bool) -> None:
    """Applications pass other brokers' options whatever the URL is, so only typos are refused."""
    if name in _KOMBU_OPTIONS or _HARMLESS_OPTION.fullmatch(name):
        return
    if is_in_url or difflib.get_close_matches(name.lower(), _OWN_OPTIONS, 1, _MISSPELLING):
        raise InvalidField(f"is unknown: the options are {', '.join(_OWN_OPTIONS)}", field=field)


def _no_credentials() -> InvalidField:
    message = f"takes no credentials, because Celery prints it: set RAFTSCHED_TOKEN or {_field('token')}"
    return InvalidField(message, field="broker_url")


def _addresses(url: str) -> tuple[str, ...]:
    """The messages do not quote the URL, which may still be that of the former broker, with its password."""
    scheme, _, rest = url.strip().partition("://")
    if scheme != SCHEME:
        raise InvalidField(f"must look like {_EXAMPLE_URL}, as long as broker_transport is set", field="broker_url")
    if "@" in rest:
        raise _no_credentials()
    addresses = [address for address in rest.partition("?")[0].split("/") if address]
    if not all(host_and_port(address) and not re.search(r"[,;\s]", address) for address in addresses):
        message = f"must list the nodes as host:port, with slashes between them: {_EXAMPLE_URL}"
        if ":" not in addresses[-1] and "/" in rest.partition("?")[0].rstrip("/"):
            message += "; in place of a database number or virtual host, add ?namespace=NAME"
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
