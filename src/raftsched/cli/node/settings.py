"""Merges a node's settings from the command line, the environment and a TOML file, and builds the NodeConfig.

Options override environment variables, which override the file. `_KEYS` and `_TABLES` list every key of the file with
the function that parses it, and each key's variable is derived from them. Only some keys have an option.

All sources are converted to one flat dictionary, keyed by the parameter names of the click options. For example, `[tls]
key` becomes "tls_key", and `session_ttl = "5s"` becomes "session_ttl_ms".
"""

import os
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from raftsched.cli.node.auth_options import auth_settings
from raftsched.cli.node.http_options import http_settings
from raftsched.cli.parsing.amounts import read_duration_ms
from raftsched.cli.parsing.text_files import read_file, with_unix_line_ends
from raftsched.cli.parsing.values import home_path, normalize_keyword, parse_address
from raftsched.client.transport.addresses import split_addresses
from raftsched.common.logs import LOG_FORMATS, LOG_LEVELS
from raftsched.common.saved_text import NotUtf8, decode_text
from raftsched.common.sizes import parse_size
from raftsched.model.errors import InvalidField
from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.node.alerts.settings import SMTP_SECURITY, AlertSettings, SmtpSettings
from raftsched.node.config import BOOTSTRAP_WAIT_MS, DEFAULT_CLUSTER_ID, NodeConfig, TlsFiles
from raftsched.node.credentials.cluster_secret import read_secrets

VARIABLE_PREFIX = "RAFTSCHED_"

_WILDCARDS = {"0.0.0.0", "[::]", "*"}
_FLAGS = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(("false", "no", "off", "0"), False)


class SettingsError(Exception):
    """A setting is missing or invalid. The message names the setting and, if known, its source.

    `setting` is the setting's key in the merged dictionary. It is set when the error was found after merging, so that
    the caller can add the source.
    """

    def __init__(self, message: str, *, setting: str = ""):
        self.setting = setting
        super().__init__(message)


def read_settings_file(path: Path | None, variables: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Returns the settings from the TOML file at `path`, if any, overridden by the environment `variables`.

    Empty and unknown variables are ignored. Relative paths in the file are relative to the file. Raises SettingsError,
    naming the file and the key, or the variable.
    """
    document = _document(path) if path else {}
    sources = {key: [str(path)] for key in document}
    for name, text in (variables or {}).items():
        if text and name in VARIABLES:
            keys, read = VARIABLES[name]
            _put(document, keys, _variable_value(name, text, read))
            sources.setdefault(keys[0], []).append(name)
    settings: dict[str, Any] = {}
    for key, value in document.items():
        if key not in _KEYS:
            raise SettingsError(f"{path}: unknown key {key!r}; known are {', '.join(_KEYS)}")
        try:
            settings.update(_KEYS[key](key, value, path.absolute().parent if path else Path.cwd()))
        except ValueError as error:
            raise SettingsError(f"{', '.join(sources[key])}: {error}") from None
    return settings


def _document(path: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(with_unix_line_ends(decode_text(read_file(path, max_mib=1))))
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise SettingsError(f'{path}: not TOML: {error}; write key = "text", with straight quotes') from error
    except ValueError as error:
        raise SettingsError(f"{path}: {error}") from error


def _put(table: Any, keys: Sequence[str], value: Any) -> None:
    """Sets the nested key `keys` in `table`.

    If the file has a non-table value on the way, nothing is set, and that key's parser reports the error later.
    """
    if isinstance(table, dict) and len(keys) == 1:
        table[keys[0]] = value
    elif isinstance(table, dict):
        _put(table.setdefault(keys[0], {}), keys[1:], value)


def _variable_value(name: str, text: str, read: "_Reader") -> Any:
    """Validates a variable's text, and converts it to the value that the TOML file would contain.

    Raises SettingsError.
    """
    value: Any = text
    try:
        if read is _integer and text.strip().isascii() and text.strip().isdigit():
            value = int(text)
        elif read is _flag:
            value = _FLAGS.get(text.strip().lower(), text)
        elif read is _texts:
            value = split_addresses(text)
        elif read is _peers:
            value = {number: address for number, _, address in (one.partition("=") for one in split_addresses(text))}
        found = read(name, value, Path.cwd())
    except ValueError as error:
        raise SettingsError(str(error)) from None
    # A path in a variable is relative to the current directory, not to the file.
    return str(found[name]) if read is _path else value


def combine(given: Mapping[str, Any], from_file: Mapping[str, Any]) -> dict[str, Any]:
    """Overrides the file's settings with the click options in `given`, except those that are None, {} or ()."""
    return {**from_file, **{name: value for name, value in given.items() if value not in (None, {}, ())}}


def node_config(settings: Mapping[str, Any]) -> NodeConfig:
    """Builds the NodeConfig from the merged settings. Raises SettingsError if any are missing or inconsistent."""
    for name, flag in (("node_id", "--id"), ("data_dir", "--data"), ("listen", "--listen")):
        if name not in settings:
            raise SettingsError(f"{name} is missing: give {flag}, or {name} in the --config file")
    node_id: int = settings["node_id"]
    listen: str = settings["listen"]
    peers: dict[int, str] = dict(settings.get("peers", {}))
    if node_id not in peers:
        peers[node_id] = _own_address(node_id, listen, peers)
    try:
        return NodeConfig(
            node_id=node_id,
            data_dir=settings["data_dir"],
            listen=listen,
            peers=dict(sorted(peers.items())),
            cluster_id=settings.get("cluster_id", DEFAULT_CLUSTER_ID),
            tls=_tls_files(settings),
            cluster_secret_file=_secret_file(settings.get("cluster_secret_file")),
            alerts=AlertSettings(
                allow_webhooks=tuple(settings.get("allow_webhooks", ())),
                secrets_dir=settings.get("alert_secrets_dir"),
                **settings.get("alerts", {}),
            ),
            http=http_settings(settings),
            auth=auth_settings(settings),
            retention=RetentionSettings(**settings.get("retention", {})),
            bootstrap_wait_ms=BOOTSTRAP_WAIT_MS,
            **{name: settings[name] for name in _PASSED_ON if name in settings},
        )
    except InvalidField as error:
        raise SettingsError(f"{error.field} {error.message}") from error


def _own_address(node_id: int, listen: str, peers: Mapping[int, str]) -> str:
    """Returns `listen` as the address at which other nodes reach this one, for the case that `peers` omits this node.

    Raises SettingsError if `listen` is a wildcard address, or is the address of another peer.
    """
    is_wildcard = listen.rpartition(":")[0] in _WILDCARDS
    if peers and (is_wildcard or listen in peers.values()):
        # `peers` lists other ids but not this node's, and `listen` cannot be this node's address. A wrong node id is
        # then more likely than a forgotten peer, so the message points to the id.
        raise SettingsError(
            f"node_id: {node_id} is not one of the nodes in peers ({', '.join(map(str, sorted(peers)))}): "
            f"correct it, or give this node's own address too, --peer {node_id}=HOST:PORT",
            setting="node_id",
        )
    if is_wildcard:
        raise SettingsError(
            f"listen is {listen}, which other nodes cannot connect to: "
            f"give this node's own address too, --peer {node_id}=HOST:PORT",
            setting="listen",
        )
    return listen


def _tls_files(settings: Mapping[str, Any]) -> TlsFiles | None:
    names = ("tls_certificate", "tls_key", "tls_authority")
    missing = [name for name in names if name not in settings]
    if len(missing) == len(names):
        return None
    if missing:
        raise SettingsError(f"TLS needs a certificate, a key and a CA; missing: {', '.join(missing)}")
    for name in names:
        # Unlike Path.is_file, this does not raise for a name that is too long, such as a key in place of its path.
        if not os.path.isfile(settings[name]):
            raise SettingsError(f"{name}: there is no file {settings[name]}")
    certificate, key, ca = (settings[name] for name in names)
    return TlsFiles(certificate, key, ca, settings.get("tls_require_client_certificate", True))


def _secret_file(path: Path | None) -> Path | None:
    """Validates the cluster secret file, and returns `path`.

    The SettingsError has no path of a file that cannot be read, in case the user gave the secret itself instead.
    """
    if path is not None:
        try:
            read_secrets(path.read_bytes())
        except OSError as error:
            raise SettingsError(f"cluster_secret_file must name a readable file: {error.strerror}") from None
        except NotUtf8 as error:
            raise SettingsError(f"cluster_secret_file: {path}: {error}") from None
        except ValueError as error:
            raise SettingsError(f"cluster_secret_file: {error}") from None
    return path


# These settings are passed to NodeConfig under the same name, and NodeConfig supplies their defaults.
_PASSED_ON = (
    "session_ttl_ms",
    "started_after_ms",
    "log_keep_entries",
    "drain_grace_s",
    "routes",
    "new_cluster",
    "upgrade_hold",
    "upgrade_alarm_after_ms",
    "disk_reserve_bytes",
    "verify_every_ms",
)

# A parser for one key. It takes the key's name, its TOML value and the base directory for relative paths. It returns
# entries for the merged dictionary, or raises ValueError.
_Reader = Callable[[str, Any, Path], dict[str, Any]]


def _integer(key: str, value: Any, _directory: Path) -> dict[str, Any]:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"{key} must be a whole number, not {value!r}")
    return {key: value}


def _text(key: str, value: Any, _directory: Path) -> dict[str, Any]:
    if not isinstance(value, str) or not value:
        # The message does not quote a list or table, which may contain a URL with a password.
        raise ValueError(
            f"{key} must be a string, not {'a list or table' if isinstance(value, list | dict) else repr(value)}"
        )
    if re.search("[\udc80-\udcff]", value):
        # Python decodes the invalid bytes of an environment variable to surrogates.
        raise ValueError(f"{key} is not valid UTF-8")
    return {key: value}


def _path(key: str, value: Any, directory: Path) -> dict[str, Any]:
    _text(key, value, directory)
    return {key: _with_key(key, lambda text: home_path(text, directory), value)}


def _address(key: str, value: Any, directory: Path) -> dict[str, Any]:
    _text(key, value, directory)
    return {key: _with_key(key, parse_address, value)}


def _peers(key: str, value: Any, directory: Path) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise ValueError(f'{key} must be a table of node ids and addresses, such as 2 = "10.0.0.2:7100"')
    peers: dict[int, str] = {}
    for number, address in value.items():
        if not number.isascii() or not number.isdigit():
            raise ValueError(f"{key}: {number!r} is not a node id")
        peers |= {int(number): _address(f"{key}.{number}", address, directory)[f"{key}.{number}"]}
    return {key: peers}


def _duration(key: str, value: Any, directory: Path) -> dict[str, Any]:
    _text(key, value, directory)
    duration_ms = _with_key(key, read_duration_ms, value)
    return {"drain_grace_s": duration_ms / 1000} if key == "drain_grace" else {f"{key}_ms": duration_ms}


def _size(key: str, value: Any, directory: Path) -> dict[str, Any]:
    _text(key, value, directory)
    return {f"{key}_bytes": _with_key(key, parse_size, value)}


def _budget(key: str, value: Any, _directory: Path) -> dict[str, Any]:
    if (share := re.fullmatch(r"\s*([0-9]{1,2})\s*%\s*", str(value))) and int(share[1]) <= 90:
        return {key: SizeBudget(percent=int(share[1]))}
    with suppress(ValueError):
        if (size_bytes := parse_size(str(value))) == 0 or 1 << 20 <= size_bytes < 1 << 60:
            return {key: SizeBudget(size_bytes)}
    raise ValueError(
        f'{key} must be a size of at least 1 MiB, such as "20GiB", a share of the disk from "1%" to "90%", or "0%" for'
        f" no budget; not {value!r}"
    )


def _choice(*choices: str) -> _Reader:
    def read(key: str, value: Any, _directory: Path) -> dict[str, Any]:
        word = normalize_keyword(str(value))
        if word not in choices:
            raise ValueError(f"{key} must be one of {', '.join(choices)}, not {value!r}")
        return {key: word}

    return read


def _flag(key: str, value: Any, _directory: Path) -> dict[str, Any]:
    if not isinstance(value, bool):
        raise ValueError(f"{key} must be true or false, without quotes, not {value!r}")
    return {key: value}


def _texts(key: str, value: Any, directory: Path) -> dict[str, Any]:
    return {key: [_text(key, one, directory)[key] for one in (value if isinstance(value, list) else [value])]}


def _prefixed(key: str, value: Any, directory: Path) -> dict[str, Any]:
    """Parses a table and flattens it, so that `[tls] key` becomes "tls_key"."""
    return {f"{key}_{part}": one for part, one in _parts(key, value, directory).items()}


def _retention(key: str, value: Any, directory: Path) -> dict[str, Any]:
    fields = {"max_age_ms": "age_ms", "request_ids_ms": "request_id_age_ms", "max_executions": "executions"}
    return {key: {fields.get(part, part): one for part, one in _parts(key, value, directory).items()}}


def _alerts(key: str, value: Any, directory: Path) -> dict[str, Any]:
    settings = _parts(key, value, directory)
    if "authority" in settings and not settings["authority"].is_file():
        raise ValueError(f"{key}.authority: there is no file {settings['authority']}")
    settings["allow_emails"] = tuple(settings.get("allow_emails", ()))
    # `allow_webhooks` and `secrets_dir` move out of the alerts table to the top level of the settings, under the names
    # of the command-line options that can override them.
    options = {
        "allow_webhooks": settings.pop("allow_webhooks", ()),
        "alert_secrets_dir": settings.pop("secrets_dir", None),
    }
    return options | {key: settings}


def _read_password(name: str) -> str:
    try:
        return decode_text(read_file(Path(name), max_mib=1)).rstrip("\r\n")
    except NotUtf8 as error:
        raise ValueError(f"{name}: {error}") from None


def _smtp(key: str, value: Any, directory: Path) -> dict[str, Any]:
    settings = _parts(key, value, directory)
    if not {"server", "sender"} <= settings.keys():
        raise ValueError(f'[{key}] needs server = "HOST:PORT" and sender = "ADDRESS"')
    if path := settings.pop("password_file", None):
        settings["password"] = _with_key(f"{key}.password_file", _read_password, str(path))
        settings["read_password"] = partial(_read_password, str(path.absolute()))
    try:
        return {key: SmtpSettings(**settings)}
    except InvalidField as error:
        raise ValueError(f"{error.field} {error.message}") from None


def _parts(key: str, value: Any, directory: Path) -> dict[str, Any]:
    """Parses the table `key` with its parsers in _TABLES, and returns the settings without the table's prefix."""
    readers = _TABLES[key]
    _check_table(key, value, [*readers])
    found = (readers[part](f"{key}.{part}", one, directory) for part, one in value.items())
    return {name.removeprefix(f"{key}."): one for settings in found for name, one in settings.items()}


def _check_table(key: str, value: Any, known: Sequence[str]) -> None:
    if not isinstance(value, dict):
        raise ValueError(f"{key} must be a table with {', '.join(known)}")
    for part in value:
        if part not in known:
            raise ValueError(f"unknown key {part!r} in [{key}]; known are {', '.join(known)}")


def _with_key(key: str, parse: Callable[[str], Any], value: str) -> Any:
    try:
        return parse(value)
    except ValueError as error:
        raise ValueError(f"{key}: {error}") from None


_KEYS: dict[str, _Reader] = {
    "node_id": _integer,
    "data_dir": _path,
    "listen": _address,
    "cluster_id": _text,
    "session_ttl": _duration,
    "started_after": _duration,
    "drain_grace": _duration,
    "log_keep_entries": _integer,
    "disk_reserve": _size,
    "verify_every": _duration,
    "log_format": _choice(*LOG_FORMATS),
    "log_level": _choice(*LOG_LEVELS),
    "peers": _peers,
    "routes": _peers,
    "new_cluster": _flag,
    "insecure": _flag,
    "tls": _prefixed,
    "cluster_secret_file": _path,
    "http": _prefixed,
    "auth": _prefixed,
    "upgrade": _prefixed,
    "alerts": _alerts,
    "retention": _retention,
}
_TABLES: dict[str, dict[str, _Reader]] = {
    "tls": {"certificate": _path, "key": _path, "authority": _path, "require_client_certificate": _flag},
    "http": {
        "listen": _text,
        "url": _text,
        "hosts": _texts,
        "insecure": _flag,
        **dict.fromkeys(("certificate", "key", "read_token_file", "write_token_file"), _path),
    },
    "auth": {
        "admin_token_file": _path,
        "initial_tokens_file": _path,
        "enforce": _flag,
        "user_header": _text,
        "trusted_proxies": _texts,
    },
    "upgrade": {"hold": _flag, "alarm_after": _duration},
    "alerts": {
        "allow_webhooks": _texts,
        "allow_emails": _texts,
        "authority": _path,
        "smtp": _smtp,
        "proxy": _text,
        "queue_stalled_after": _duration,
        "certificate_notice": _duration,
        "secrets_dir": _path,
    },
    "alerts.smtp": {
        "server": _address,
        "sender": _text,
        "security": _choice(*SMTP_SECURITY),
        "user": _text,
        "password_file": _path,
    },
    "retention": {
        "max_age": _duration,
        "max_executions": _integer,
        "request_ids": _duration,
        "dead_letter_quota": _integer,
        "dead_letter_max_age": _duration,
        "audit_age": _duration,
        "audit_records": _integer,
        "event_age": _duration,
        "max_size": _budget,
        "initial_max_size": _budget,
        "min_age": _duration,
    },
}


def _leaves(readers: Mapping[str, _Reader], *above: str) -> Iterator[tuple[tuple[str, ...], _Reader]]:
    for key, read in readers.items():
        table = _TABLES.get(".".join((*above, key)))
        yield from _leaves(table, *above, key) if table else [((*above, key), read)]


# Maps each environment variable to the path of its key in the file, and to that key's parser.
VARIABLES = {VARIABLE_PREFIX + "_".join(keys).upper(): (keys, read) for keys, read in _leaves(_KEYS)}
