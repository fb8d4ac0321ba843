"""Reads the file of `auth.initial_tokens_file`, which lists the tokens that a new cluster starts with.

The file is TOML, with a table for each token. It has only the tokens' hashes.
"""

import re
import tomllib
from pathlib import Path
from typing import Any

from raftsched.cli.parsing.text_files import read_file, with_unix_line_ends
from raftsched.common.saved_text import NotUtf8, decode_text
from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model import grants
from raftsched.model.errors import InvalidField
from raftsched.v1 import access_pb2

_KEYS = ("role", "sha256", "namespace", "queues")
_ROLES = {grants.role_name(role): name for name, role in access_pb2.Role.items() if role}


def read_initial_tokens(path: Path) -> tuple[PutGrant, ...]:
    """Returns the grants in the file. Raises ValueError, whose message quotes no value, since one may be a token."""
    try:
        document = tomllib.loads(with_unix_line_ends(decode_text(read_file(path, max_mib=1))))
    except NotUtf8 as error:
        raise ValueError(f"{path}: {error}") from None
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise ValueError(f"the file is not TOML: {error}") from None
    found = []
    for name, table in document.items():
        try:
            found.append(initial_grant(name, table))
        except InvalidField as error:
            raise ValueError(f"[{name}] {error.field}: {error.message}") from None
    if len({one.token_sha256 for one in found}) < len(found):
        raise ValueError("two tokens have the same sha256; give each name its own token")
    if not any(grants.is_cluster_admin(one.grant) for one in found):
        raise ValueError('one token needs role = "admin" and no namespace, or nobody could manage the cluster')
    return tuple(found)


def initial_grant(name: str, table: Any) -> PutGrant:
    """Converts one table of the file, by the rules of `token create`. Raises InvalidField."""
    # Imported here so that help pages load without the API.
    from raftsched.api.access.grant_checks import validated_grant

    if not isinstance(table, dict) or not table.keys() <= set(_KEYS):
        raise InvalidField(f"must be a table with no other keys than {', '.join(_KEYS)}", field="token")
    role, sha256, namespace, queues = (table.get(key) for key in _KEYS)
    if not isinstance(role, str) or role not in _ROLES:
        raise InvalidField(f"must be one of {', '.join(_ROLES)}", field="role")
    if not isinstance(sha256, str) or not re.fullmatch(r"[0-9a-fA-F]{64}", sha256):
        raise InvalidField("must be the token's SHA-256 hash, as 64 hexadecimal digits", field="sha256")
    if namespace is not None and not (isinstance(namespace, str) and namespace):
        raise InvalidField("must be a namespace's name; omit the key for all namespaces", field="namespace")
    if queues is not None and not (isinstance(queues, list) and queues and all(isinstance(one, str) for one in queues)):
        raise InvalidField('must be a list of queues, such as ["default"]', field="queues")
    grant = access_pb2.Grant(name=name, role=_ROLES[role], namespace=namespace, queues=queues)
    try:
        # `now_ms` matters only for a grant that expires, and initial grants never do.
        grant = validated_grant(access_pb2.CreateGrantRequest(grant=grant), now_ms=0)
    except InvalidField as error:
        raise InvalidField(error.message, field=error.field.removeprefix("grant.")) from None
    return PutGrant(grant=grant, token_sha256=bytes.fromhex(sha256))
