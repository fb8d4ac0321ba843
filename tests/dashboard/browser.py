"""Starts the system's Chromium for Playwright."""

import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, sync_playwright

from tests.cluster.preloaded import compiled
from tests.programs import require_program

# These flags let the browser connect only to the nodes on this machine.
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]


def require_chromium() -> str:
    """Returns Chromium's path, or skips the test.

    The headless shell is preferred. It has the same engine, but does not build a browser window for each test, which
    costs almost a second of CPU time.
    """
    return shutil.which("chromium-headless-shell") or require_program("chromium")


@contextmanager
def chromium() -> Iterator[Browser]:
    """Starts a headless Chromium. Playwright keeps an event loop running in this thread until the context exits."""
    path = require_chromium()
    library, skip_reason = compiled(Path(__file__).with_name("netlink_shim.c"))
    if skip_reason:
        pytest.skip(skip_reason)
    environment = {**os.environ, "LD_PRELOAD": str(library)}
    with (
        sync_playwright() as playwright,
        closing(playwright.chromium.launch(executable_path=path, args=FLAGS, env=environment)) as browser,
    ):
        yield browser
