"""The releases of grpcio on which a node runs. accepting.py and event_loop.py replace private parts of them.

To allow a newer release:

1. Read `AioServer` in its aio/server.pyx.pxi. The main loop must take each call from `_make_request_call_future` or
   `_request_call`, and end once `is_running` is false.
2. Read `PollerCompletionQueue` in its aio/completion_queue.pyx.pxi. The poller must queue an operation before it writes
   a byte, and `_handle_events` must empty the queue.
3. Raise `_FIRST_UNVERIFIED` and the bounds in both pyproject.toml files.
4. Run tests/private_apis, tests/unit/api/test_event_loop.py and tests/unit/api/test_server.py with that release.
"""

import re
from importlib import import_module

import grpc

from raftsched.common.installation import NotInstalled
from raftsched.common.private_apis import require_private_names

_FIRST_VERIFIED = 1, 66, 2
_FIRST_UNVERIFIED = 1, 87
_RANGE = ">={}.{}.{},<{}.{}".format(*_FIRST_VERIFIED, *_FIRST_UNVERIFIED)
# Each companion needs a grpcio of at least its own release, so they are installed together.
REQUIREMENTS = [f"grpcio{suffix}{_RANGE}" for suffix in ("", "-health-checking", "-reflection", "-status")]

# The names in grpc._cython.cygrpc that the patches need, each with the first verified release that has it.
_PATCHED = {
    "AioServer._server_main_loop": _FIRST_VERIFIED,
    "AioServer._request_call": _FIRST_VERIFIED,
    "AioServer._make_request_call_future": (1, 84),
    "AioServer.is_running": _FIRST_VERIFIED,
    "PollerCompletionQueue._handle_events": _FIRST_VERIFIED,
}


def require_verified() -> None:
    """Raises NotInstalled unless the patches fit the installed grpcio. Without them, a busy node stalls for seconds."""
    release = tuple(map(int, re.findall(r"\d+", grpc.__version__)[:3]))
    advice = "pip install " + " ".join(f"'{one}'" for one in REQUIREMENTS)
    if not _FIRST_VERIFIED <= release < _FIRST_UNVERIFIED:
        raise NotInstalled(f"a node cannot run with grpcio {grpc.__version__}, which it is not verified with: {advice}")
    names = [name for name, since in _PATCHED.items() if release >= since]
    cygrpc = import_module("grpc._cython.cygrpc")
    require_private_names(cygrpc, names, feature="a node", library=f"grpcio {grpc.__version__}", advice=advice)
