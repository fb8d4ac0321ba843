"""Imitates a container engine: runs a container's command as the image's user, on a read-only root. Needs root.

Each start gets a network namespace with a new address. Host names resolve only through a hosts file.
"""

import itertools
import json
import shutil
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.cluster.namespaces import Namespaces
from tests.cluster.processes import Process
from tests.containers.tools import ROOT, instructions, output_of, released_tree
from tests.released.releases import PREVIOUS

USER = instructions("USER")[0].partition(":")[0]
# This script runs in a new mount namespace. It mounts empty file systems over the host's /etc, /var/lib and /opt first.
_ENTER = """
stage=$1; shift
mount --bind "$stage" "$stage"
mount -t tmpfs none /etc
cp -a "$stage/etc/." /etc
ln -s "$stage/hosts" /etc/hosts
mount -t tmpfs none /var/lib
mount -t tmpfs none /opt
mkdir /opt/raftsched
mount --bind -o ro "$stage/image" /opt/raftsched
while [ "$1" != -- ]; do mkdir -p "$2"; mount --bind -o "$3" "$1" "$2"; shift 3; done; shift
for directory in / /etc /var/lib /opt "$stage"; do mount -o remount,bind,ro "$directory"; done
cd "$stage/app"
exec "$@"
"""


@dataclass(frozen=True)
class Container:
    """What a container runs. Each of `mounts` is a host directory, its mount point, and "ro" or "rw"."""

    name: str
    command: Sequence[str]
    variables: Mapping[str, str]
    mounts: Sequence[tuple[Path, str, str]] = field(default=())


def build_image(directory: Path, root: Path = ROOT) -> None:
    """Runs the Dockerfile's first stage on the host, and installs into `directory`/image instead of /opt/raftsched."""
    source = directory / "source"
    source.mkdir()
    for *names, target in (line.split() for line in instructions("COPY") if "--from" not in line):
        for name in names:
            (shutil.copytree if (root / name).is_dir() else shutil.copy)(root / name, source / target)
    steps = instructions("RUN")[0].replace("/opt/raftsched", str(directory / "image"))
    output_of("sh", "-c", steps.replace("python -m", f"{sys.executable} -m"), cwd=source)


class Runtime:
    """Starts and stops containers from the image that `build_image` has put into `directory`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, Process] = {}
        self._network, self._numbers = Namespaces([]), itertools.count(1)
        self._endpoints: dict[str, tuple[int, str]] = {}
        self._names: dict[str, str] = {}
        for name in ("volumes", "logs"):
            shutil.rmtree(directory / name, ignore_errors=True)
        for name in ("etc", "app", "volumes"):
            (directory / name).mkdir(exist_ok=True)
        (directory / "etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
        (directory / "etc/nsswitch.conf").write_text("hosts: files\n")
        (directory / "hosts").write_text("")

    def volume(self, name: str, files: Mapping[str, bytes] | None = None) -> Path:
        path = self.directory / "volumes" / name
        path.mkdir(exist_ok=True)
        shutil.chown(path, int(USER), int(USER))
        for file, content in (files or {}).items():
            if not (path / file).exists():
                (path / file).write_bytes(content)
        return path

    def build_previous_image(self) -> None:
        (directory := self.directory / "previous").mkdir()
        build_image(directory, released_tree(directory))

    def mounts_of(self, image: str) -> list[tuple[Path, str, str]]:
        """Returns the mounts that put the previous release in place of this one, if the image's tag names it."""
        return [(self.directory / "previous/image", "/opt/raftsched", "ro")] if image.endswith(f":{PREVIOUS}") else []

    def start(self, container: Container) -> Process:
        number = next(self._numbers)
        self._endpoints[container.name] = number, self._network.add(number).rpartition(":")[0]
        log = self.directory / "logs" / f"{container.name}.log"
        process = self.running[container.name] = Process(container.name, self.inside(container), log, {})
        process.start()
        return process

    def inside(self, container: Container, *command: str) -> list[str]:
        """Returns the arguments that run `command`, or by default the container's command, inside the container."""
        image = dict(pair.split("=") for pair in instructions("ENV")[0].replace("$PATH", "/usr/bin:/bin").split())
        return [
            *self._network.enter(self._endpoints[container.name][0]),
            *("unshare", "--mount", "--propagation=private", "sh", "-ec", _ENTER, "sh", str(self.directory)),
            *(str(part) for mount in container.mounts for part in mount),
            *("--", "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--no-new-privs"),
            *("env", "-i", *(f"{name}={value}" for name, value in {**image, **container.variables}.items())),
            *(command or container.command),
        ]

    def address(self, container: Container) -> str:
        return self._endpoints[container.name][1]

    def publish(self, name: str, container: Container) -> None:
        self._names[name] = self.address(container)
        (self.directory / "hosts").write_text("".join(f"{address} {host}\n" for host, address in self._names.items()))

    def stop(self, container: Container, *, grace_s: float = 0) -> None:
        """Stops the container, with SIGTERM first if `grace_s` is set. Packets to its old address are then dropped."""
        process = self.running.pop(container.name)
        if grace_s:
            assert process.terminate(grace_s) == 0
        self._network.unplug(self._endpoints[container.name][0])
        process.kill()

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
        self._network.close()


def entrypoint() -> list[str]:
    return json.loads(instructions("ENTRYPOINT")[0])
