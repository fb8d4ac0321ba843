"""raftsched, a job scheduler replicated by Raft. The SDK's names are exported here: `from raftsched import App`.

The SDK is loaded on first use, so that importing another part of the package does not import gRPC.

PYTEST_DONT_REWRITE: without this marker, pytest warns if a program has imported the package before pytest loads its
plugin.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftsched.client import *  # noqa: F403

    __version__: str
else:

    def __getattr__(name: str) -> object:
        if name == "__version__":
            return import_module("raftsched.common.version").VERSION
        # `from raftsched import model` calls this function before it imports the submodule, and must not load the SDK.
        may_be_exported = name[:1].isupper() or (
            name.isidentifier() and name[0] != "_" and not find_spec(f"{__name__}.{name}")
        )
        if may_be_exported and name in (sdk := import_module("raftsched.client")).__all__:
            return getattr(sdk, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
