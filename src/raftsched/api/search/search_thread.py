"""The one thread on which calls search in payloads.

A paced search sleeps most of the time while the node is busy. In the event loop's default pool, a few of them would
occupy every thread, and other calls would wait behind all searches. More threads would not search faster.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import TypeVar

from raftsched.common import system

T = TypeVar("T")


@cache
def _thread() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1, "payload-search")


# A forked process, such as a test's, inherits the executor without its thread.
system.register_at_fork(after_in_child=_thread.cache_clear)


async def on_search_thread(search: Callable[[], T]) -> T:
    """Runs one bounded part of a search, after those that wait already. A cancelled caller gives up its turn."""
    return await asyncio.get_running_loop().run_in_executor(_thread(), search)
