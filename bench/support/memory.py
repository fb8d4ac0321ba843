"""Measures the private memory of processes: their RSS without file-backed pages.

A node maps its store and its log, so its RSS includes page cache that the kernel can reclaim. The rest is anonymous
memory: Python objects, and LMDB pages that are not committed yet. Result files call it "own" memory.
"""

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

MIB = 1 << 20


def parse_kb(text: str) -> dict[str, int]:
    """Parses lines such as "Name:  123 kB" from a file in /proc. Returns the sizes in bytes, by name."""
    fields = (line.split() for line in text.splitlines())
    return {words[0].rstrip(":"): int(words[1]) * 1_024 for words in fields if len(words) == 3 and words[2] == "kB"}


def private_bytes(pid: int) -> int:
    """Returns a process's private memory.

    This is cheap, because the kernel maintains the totals. Raises ProcessLookupError or FileNotFoundError.
    """
    sizes = parse_kb(Path(f"/proc/{pid}/status").read_text())
    return sizes.get("RssAnon", 0) + sizes.get("RssShmem", 0)


def memory_of(pid: int) -> dict[str, float]:
    """Returns a process's total, file-backed and private memory in MiB. The kernel scans every mapped page for this,
    which takes milliseconds per GiB.
    """
    sizes = parse_kb(Path(f"/proc/{pid}/smaps_rollup").read_text())
    own = sizes["Anonymous"] + sizes.get("Pss_Shmem", 0)
    return {
        "rss_mib": round(sizes["Rss"] / MIB, 1),
        "file_pages_mib": round((sizes["Rss"] - own) / MIB, 1),
        "own_mib": round(own / MIB, 1),
    }


class PeakWatch:
    """Samples the private memory of processes periodically, and keeps the peak of each."""

    def __init__(self, pids: Callable[[], Mapping[str, int]]) -> None:
        self._pids = pids
        self._ended = threading.Event()
        self.peak_bytes: dict[str, int] = {}

    def sample(self) -> None:
        for name, pid in self._pids().items():
            # The process may just have been killed.
            with suppress(ProcessLookupError, FileNotFoundError):
                self.peak_bytes[name] = max(self.peak_bytes.get(name, 0), private_bytes(pid))

    @contextmanager
    def watching(self, every_s: float = 0.25) -> Iterator["PeakWatch"]:
        def run() -> None:
            while not self._ended.wait(every_s):
                self.sample()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            yield self
        finally:
            self._ended.set()
            thread.join()
            self.sample()

    def peaks_mib(self) -> dict[str, float]:
        return {name: round(size / MIB, 1) for name, size in self.peak_bytes.items()}
