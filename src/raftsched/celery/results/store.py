"""Keeps the result backend's values in keys and sets.

A stored value is one byte that names its form, and then the value itself or a reference of large_values.py.
"""

import hashlib
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from celery import Celery
from kombu.exceptions import OperationalError

from raftsched.celery import large_values, refusals
from raftsched.celery.broker import BrokerUnavailable, Decide, broker_for
from raftsched.celery.options import SCHEME, read_backend_options, read_options, warn_of_redis_settings
from raftsched.client.types.key_values import KeyValue, KeyWrite, SetStatus
from raftsched.model import limits

_INLINE, _REFERENCE = b"=", b">"
# A result and its copy for a chord must fit into one atomic call of `write_keys`.
_INLINE_MAX_BYTES = 400_000
# The parts of a value are written before its key, and must not expire before it, even if that write has to wait.
_PARTS_MARGIN_S = 900


class BackendUnavailable(OperationalError, BrokerUnavailable):  # type: ignore[misc]
    """The cluster that stores the results cannot be reached."""


class Store:
    """An application's results. Its calls raise BackendUnavailable, but in a running task they first wait."""

    def __init__(self, app: Celery, url: str | None) -> None:
        """Without a `url`, it uses the broker's cluster. Raises InvalidField."""
        refusals.check_release()
        conf, broker_options = app.conf, None
        if (broker_url := str(conf.broker_write_url)).strip().startswith(f"{SCHEME}://"):
            broker_options = read_options(broker_url, conf.broker_transport_options or {}, conf.broker_use_ssl)
        url = url or (f"{SCHEME}://" if broker_options is None else broker_url)
        options = read_backend_options(url, conf.result_backend_transport_options or {}, broker_options)
        self.broker = broker_for(url, options)
        warn_of_redis_settings(conf, url, broker_url)

    def check_level(self) -> None:
        with _as_backend_errors():
            refusals.check_level(self.broker.cluster_level(), "result_backend")

    def write(self, writes: Sequence[KeyWrite]) -> list[SetStatus | None]:
        with _as_backend_errors():
            return self.broker.write_keys(writes)

    def update(self, key: str, decide: Decide) -> None:
        with _as_backend_errors():
            self.broker.update_keys({key: decide})

    def read(self, keys: Sequence[str]) -> dict[str, bytes]:
        """Returns the stored form of each key that has a value."""
        with _as_backend_errors():
            return {key: one.value for key, one in self.broker.read_keys(keys).items() if one.value}

    def replaced_parts(self, put: KeyWrite) -> list[KeyWrite]:
        """Returns the deletes for the parts of a large value that `put` replaces with another large one."""
        if not put.value.startswith(_REFERENCE):
            return []
        with _as_backend_errors():
            before = self.broker.read_keys([put.key]).get(put.key)
        return [] if before is None or before.final or before.value == put.value else part_deletes(before.value)

    def changes(self, versions: Mapping[str, int], wait_s: float, timeout_s: float) -> dict[str, KeyValue]:
        with _as_backend_errors():
            return self.broker.wait_for_keys(versions, wait_s, timeout_s)

    def members(self, set_name: str, generation: int) -> list[tuple[str, bytes]]:
        with _as_backend_errors():
            return self.broker.members(set_name, generation)

    def pack(self, owner: str, value: bytes | str, keep_s: float) -> bytes:
        """Returns a value's stored form. If the value is large, it writes the parts."""
        if (stored := inline(value)) is not None:
            return stored
        keep_s = keep_of(keep_s + _PARTS_MARGIN_S)
        with _as_backend_errors():
            return _REFERENCE + large_values.write(self.broker, owner, _bytes(value), keep_s).encode()

    def unpack(self, stored: bytes | None) -> bytes | None:
        """Returns the value, or None if its parts are gone."""
        if stored is None or not stored.startswith(_REFERENCE):
            return stored and stored[1:]
        with _as_backend_errors():
            return large_values.read(self.broker, stored[1:].decode())


def inline(value: bytes | str) -> bytes | None:
    """Returns the stored form of a value, unless it needs parts."""
    value = _bytes(value)
    return _INLINE + value if len(value) <= _INLINE_MAX_BYTES else None


def inline_value(stored: bytes) -> bytes | None:
    return stored[1:] if stored.startswith(_INLINE) else None


def part_deletes(stored: bytes | None) -> list[KeyWrite]:
    return large_values.deletes(stored[1:].decode()) if stored and stored.startswith(_REFERENCE) else []


def name_of(name: bytes | str) -> str:
    """Returns the key, set or member for one of Celery's names, which may have any length and any bytes."""
    raw = _bytes(name)
    text = f"celery/result/{raw.decode('latin-1')}"
    is_valid = raw.isascii() and text.isprintable() and len(text) <= limits.DEDUP_KEY_MAX_LENGTH
    return text if is_valid else f"celery/result-digest/{hashlib.sha256(raw).hexdigest()}"


def keep_of(expires_s: float | str | None) -> float:
    """Translates one of Celery's expiry settings, which may be text, and in which None and 0 mean never."""
    seconds = float(expires_s or 0)
    if not seconds or seconds * 1000 > limits.HORIZON_MS:
        return math.inf
    return max(seconds, limits.DEDUP_KEEP_MIN_MS / 1000)


def _bytes(value: bytes | str) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode(errors="surrogatepass")


@contextmanager
def _as_backend_errors() -> Iterator[None]:
    try:
        yield
    except BrokerUnavailable as error:
        raise BackendUnavailable(str(error)) from error
