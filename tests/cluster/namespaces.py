"""Puts each node into a network namespace on one bridge, so that a partition drops real packets. Needs root.

The test and the workers stay in the host's namespace, and reach every node through the bridge. To cut two nodes apart,
each gets an ARP entry that maps the other to an unused MAC address. To cut a node off completely, its interface is
taken down.
"""

import contextlib
import functools
import os
import random
import shutil
import subprocess
from collections.abc import Iterable, Sequence

import pytest

from tests.waiting import until

PORT = 7_100
# A locally administered MAC address that no interface of these tests has.
UNUSED_MAC = "02:00:00:00:de:ad"


class NamespacesUnavailable(Exception):
    """This machine or user cannot set up network namespaces. The message says why."""


def _ip(*arguments: str) -> str:
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise NamespacesUnavailable(f"ip {' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout


@functools.cache
def _skip_reason() -> str:
    """Returns why network namespaces are unavailable on this machine, or "" if they work."""
    if os.geteuid() != 0:
        return "not running as root, which network namespaces need"
    if shutil.which("ip") is None:
        return "ip is not installed; on Debian, .ci/tools installs it"
    try:
        Namespaces([1]).close()
    except NamespacesUnavailable as error:
        return f"this machine does not allow network namespaces: {error}"
    return ""


def require_namespaces() -> None:
    """Skips the test if network namespaces are unavailable on this machine."""
    if reason := _skip_reason():
        pytest.skip(reason)


class Namespaces:
    """One namespace for each of `nodes` until `close`. Raises NamespacesUnavailable."""

    def __init__(self, nodes: Iterable[int]) -> None:
        self._nodes = list(nodes)
        self._tag = f"rs{random.randrange(16**6):06x}"
        self._bridge = f"{self._tag}b"
        self._subnet = f"10.{random.randrange(64, 255)}.{random.randrange(256)}"
        self.addresses = {node: f"{self._host(node)}:{PORT}" for node in self._nodes}
        self._cut: set[tuple[int, int]] = set()
        try:
            self._make()
        except NamespacesUnavailable:
            self.close()
            raise

    def _make(self) -> None:
        _ip("link", "add", self._bridge, "type", "bridge")
        _ip("addr", "add", f"{self._subnet}.254/24", "dev", self._bridge)
        _ip("link", "set", self._bridge, "up")
        for node in self._nodes:
            self._make_one(node)

    def _make_one(self, node: int) -> None:
        name = self._name(node)
        _ip("netns", "add", name)
        _ip("link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
        _ip("link", "set", name, "master", self._bridge, "up")
        _ip("-n", name, "addr", "add", f"{self._host(node)}/24", "dev", "eth0")
        for interface in ("lo", "eth0"):
            _ip("-n", name, "link", "set", interface, "up")

    def add(self, node: int) -> str:
        """Adds a namespace for another node, and returns the node's address."""
        self._nodes.append(node)
        self._make_one(node)
        return f"{self._host(node)}:{PORT}"

    def _name(self, node: int) -> str:
        return f"{self._tag}n{node}"

    def _host(self, node: int) -> str:
        return f"{self._subnet}.{node}"

    def enter(self, node: int) -> Sequence[str]:
        """Returns the prefix that runs a command in the node's namespace."""
        return ("ip", "netns", "exec", self._name(node))

    def cut(self, one: int, other: int) -> None:
        """Drops all packets between two nodes, in both directions."""
        self.cut_one_way(one, other)
        self.cut_one_way(other, one)

    def cut_one_way(self, sender: int, receiver: int) -> None:
        """Drops the packets from `sender` to `receiver`. The other direction is unchanged."""
        hole = ("lladdr", UNUSED_MAC, "nud", "permanent", "dev", "eth0")
        _ip("-n", self._name(sender), "neigh", "replace", self._host(receiver), *hole)
        self._cut.add((sender, receiver))

    def heal(self, one: int, other: int) -> None:
        for sender, receiver in ((one, other), (other, one)):
            if (sender, receiver) in self._cut:
                _ip("-n", self._name(sender), "neigh", "del", self._host(receiver), "dev", "eth0")
                self._cut.discard((sender, receiver))

    def isolate(self, node: int) -> None:
        """Cuts a node off from the other nodes. Workers and clients still reach it."""
        for other in self._nodes:
            if other != node:
                self.cut(node, other)

    def split(self, groups: Sequence[Sequence[int]]) -> None:
        """Partitions the network, so that two nodes are connected only if some group contains both."""
        for one in self._nodes:
            for other in self._nodes:
                if one < other:
                    together = any(one in group and other in group for group in groups)
                    (self.heal if together else self.cut)(one, other)

    def unplug(self, node: int) -> None:
        """Takes the node's interface down, which cuts it off from workers and clients too."""
        _ip("link", "set", self._name(node), "down")

    def plug(self, node: int) -> None:
        _ip("link", "set", self._name(node), "up")

    def heal_all(self) -> None:
        for sender, receiver in list(self._cut):
            self.heal(sender, receiver)
        for node in self._nodes:
            self.plug(node)

    def close(self) -> None:
        """Deletes the namespaces and the bridge. The processes in the namespaces must have exited."""
        for node in self._nodes:
            # A closed socket that still retransmits keeps its namespace alive, so the interface is deleted explicitly.
            for kind in ("link", "netns"):
                with contextlib.suppress(NamespacesUnavailable):
                    _ip(kind, "del", self._name(node))
        with contextlib.suppress(NamespacesUnavailable):
            _ip("link", "del", self._bridge)
        # The kernel removes a namespace asynchronously, and the next test may choose the same subnet.
        until(lambda: self._tag not in _ip("-o", "link", "show"), "the interfaces are gone")
