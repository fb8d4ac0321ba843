"""Creates jobs with one client in a parent and its forked child.

The arguments are the node's address and optional flags: "before" connects before the fork, and "busy" holds the
client's lock during it.
"""

import os
import sys
from datetime import UTC, datetime

from raftsched.client import SyncClient

address, *when = sys.argv[1:]
client = SyncClient([address], timeout_s=30)


def create() -> int:
    return client.create("h", run_at=datetime(2026, 7, 12, tzinfo=UTC)).id


if "before" in when:
    print("before", create(), flush=True)
if "busy" in when:
    # This simulates another thread that is in the middle of a call.
    client._lock.acquire()
child = os.fork()
if child == 0:
    print("child", create(), flush=True)
    client.close()
    # Skip the exit handlers that were inherited from the parent.
    os._exit(0)
os.waitpid(child, 0)
if "busy" in when:
    client._lock.release()
print("parent", create(), flush=True)
client.close()
