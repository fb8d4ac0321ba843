"""The file that `host add` writes on the admin's machine, and that `host install` reads on the host."""

import contextlib
import json
import os
import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from raftsched.cli.parsing.values import parse_address
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.common import system
from raftsched.common.saved_text import NotUtf8, decode_text
from raftsched.inputs.validate import check_queue
from raftsched.model.errors import InvalidField

PUBLIC, SECRET = 0o644, 0o600


@dataclass(frozen=True)
class HostFile:
    """Everything that a host's worker needs to connect. The TLS fields are PEM texts, and empty if unused."""

    name: str
    queues: list[str]
    nodes: list[str]
    token: str = field(repr=False)
    authority: str = ""
    certificate: str = ""
    key: str = field(default="", repr=False)

    def text(self) -> str:
        return json.dumps(asdict(self), indent=2) + "\n"


def read_host_file(content: bytes, origin: str) -> HostFile:
    """Parses and checks a file. Raises Failure, which shows none of its secrets."""
    try:
        host = TypeAdapter(HostFile).validate_python(json.loads(decode_text(content)))
        for name in (host.name, *host.queues):
            check_queue(name, "name and queues")
        for node in host.nodes:
            parse_address(node)
        if not (host.queues and host.nodes and re.fullmatch(r"[!-~]+", host.token)):
            raise ValueError("it needs queues, nodes and a token")
        if bool(host.certificate) != bool(host.key) or (host.key and not host.authority):
            raise ValueError("certificate and key need each other, and authority")
    except NotUtf8 as error:
        raise Failure(f"{origin}: {error}", exit_code=USAGE) from None
    except ValidationError as error:
        first = error.errors()[0]
        why = ": ".join([*map(str, first["loc"]), first["msg"]])
    except InvalidField as error:
        why = f"{error.field}: {error.message}"
    except ValueError as error:
        why = str(error)
    else:
        return host
    raise Failure(f"{origin} is not a file from `raftsched host add`: {why}", exit_code=USAGE)


@contextlib.contextmanager
def replacing(path: Path, mode: int, owner: system.Account | None = None) -> Iterator[Callable[[str], object]]:
    """Yields a function that writes text. After the block, that text replaces the file atomically. Raises OSError."""
    descriptor, draft = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with open(descriptor, "w", encoding="utf-8", errors="surrogateescape") as file:
            yield file.write
            file.flush()
            system.sync_file(descriptor)
        os.chmod(draft, mode)
        if owner is not None:
            system.give_to(owner, draft)
        os.replace(draft, path)
    except BaseException:
        os.unlink(draft)
        raise
