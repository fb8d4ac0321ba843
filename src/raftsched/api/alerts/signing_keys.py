"""Loads the key that signs the webhooks of an alert channel (a URL that alerts are sent to).

The key is either the channel's `secret`, or in the file on this node that its `secret_file` names. It is loaded when a
channel is validated, and again for every delivery. Error messages never quote the key.
"""

import base64
import re

from raftsched.common.saved_text import NotUtf8, decode_text
from raftsched.model.errors import InvalidField
from raftsched.node.alerts.settings import AlertSettings
from raftsched.v1.alert_pb2 import AlertChannel

_PREFIX = "whsec_"
_FORM = f'"{_PREFIX}" and the base64 of 24 to 64 random bytes, such as whsec_$(openssl rand -base64 32)'
# The key sizes that Standard Webhooks allows.
_KEY_BYTES = range(24, 65)
# The API caller chooses the file name, so the pattern must exclude path traversal.
_FILE_NAME = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
_FILE_MAX_BYTES = 1_024


def signing_key(channel: AlertChannel, settings: AlertSettings) -> bytes:
    """Returns the channel's signing key.

    Reads a secret file on every call, so that it can be rotated. Raises InvalidField.
    """
    if not channel.secret_file:
        if key := _key_in(channel.secret):
            return key
        raise InvalidField(f"must be {_FORM}", field="channel.secret")
    if channel.secret:
        raise _wrong_file("and channel.secret exclude each other; give one")
    text = _read(channel.secret_file, settings)
    # The file's content must start with "whsec_", so that a caller cannot sign with other secrets in the same
    # directory.
    if text.startswith(_PREFIX) and (key := _key_in(text)):
        return key
    raise _wrong_file(f"names a file that must hold {_FORM}")


def _read(name: str, settings: AlertSettings) -> str:
    if not _FILE_NAME.fullmatch(name) or name.startswith(_PREFIX):
        raise _wrong_file(
            "must be the name of a file without a directory, such as ops.secret, and not the secret itself"
        )
    if settings.secrets_dir is None:
        raise _wrong_file("needs secrets_dir under [alerts] in the settings of every node")
    path = settings.secrets_dir / name
    try:
        if not path.is_file():
            raise _wrong_file("names no file in this node's secrets_dir")
        with path.open("rb") as file:
            return decode_text(file.read(_FILE_MAX_BYTES)).strip()
    except OSError as error:
        raise _wrong_file(f"names a file that this node cannot read: {error.strerror}") from None
    except NotUtf8:
        raise _wrong_file(f"names {name}, which is not UTF-8 text; save as UTF-8") from None


def _key_in(secret: str) -> bytes | None:
    encoded = secret.removeprefix(_PREFIX)
    try:
        key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except ValueError:
        return None
    return key if len(key) in _KEY_BYTES else None


def _wrong_file(problem: str) -> InvalidField:
    return InvalidField(problem, field="channel.secret_file")
