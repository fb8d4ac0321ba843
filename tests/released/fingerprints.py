"""Prints the installed release's fingerprint of each request on stdin. Each line has a message type and hex bytes.

A fingerprint is the hash by which a node recognises a repeated request. Earlier releases run this file too.
"""

import importlib
import pkgutil
import sys

from google.protobuf import descriptor_pool, message_factory

from raftsched import v1

try:
    from raftsched.api.calls.request_ids import once
    from raftsched.api.jobs.convert import create_jobs_command
except ModuleNotFoundError:
    # Releases up to 0.2.0 have these modules.
    from raftsched.api.convert import create_jobs_command
    from raftsched.api.once import once

NOW_MS = 1_800_000_000_000

# This loads every message of the API, without the cost of compiling a release's whole server.
for module in pkgutil.iter_modules(v1.__path__, "raftsched.v1."):
    if module.name.endswith("_pb2"):
        importlib.import_module(module.name)


def fingerprint(line: str) -> str:
    name, content = line.split()
    kind = message_factory.GetMessageClass(descriptor_pool.Default().FindMessageTypeByName(name))
    message = kind.FromString(bytes.fromhex(content))
    if name == "raftsched.v1.Job":
        return create_jobs_command([message], "id", NOW_MS, batch=False).create_jobs.fingerprint.hex()
    return once(message).fingerprint.hex()


if __name__ == "__main__":
    print(*map(fingerprint, sys.stdin), sep="\n")
