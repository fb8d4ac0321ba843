"""Runs a real load balancer in front of some nodes: nginx, which balances calls, or HAProxy, for TCP connections."""

import contextlib
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.cluster.processes import free_ports
from tests.programs import require_program
from tests.waiting import until

BALANCERS = ("nginx", "haproxy")
_MANUAL = Path(__file__).parents[1] / "docs/operating/networks.md"


@contextlib.contextmanager
def balancer(program: str, addresses: Sequence[str]) -> Iterator[str]:
    """Starts one of BALANCERS, and yields its address.

    It picks the nodes round-robin, beginning with the first, and checks no node's health.
    """
    path = shutil.which(program, path="/usr/sbin") or require_program(program)
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "config")
        config.write_text((_nginx if program == "nginx" else _haproxy)(address, addresses))
        options = ["-p", directory, "-e", "stderr", "-c"] if program == "nginx" else ["-db", "-f"]
        with subprocess.Popen([path, *options, str(config)]) as process:
            try:
                until(lambda: process.poll() is not None or _listens(port), f"{program} listens", every_s=0.01)
                assert process.poll() is None, f"{program} did not start"
                yield address
            finally:
                process.kill()


def _listens(port: int) -> bool:
    """Asks the kernel, because a trial connection would use up the first node's turn."""
    return f":{port:04X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text()


def _nginx(address: str, nodes: Sequence[str]) -> str:
    """Returns the manual's configuration with these addresses, for a single process."""
    block = _MANUAL.read_text().partition("```nginx\n")[2].partition("```")[0]
    block = re.sub(r"( *server [\d.:]+;\n)+", "".join(f"server {node};\n" for node in nodes), block)
    block = block.replace("listen 7100", f"listen {address}")
    paths = "".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    return f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{block}}}\n"


def _haproxy(address: str, nodes: Sequence[str]) -> str:
    lines = ["global", "nbthread 1", "maxconn 400", "listen raftsched", f"bind {address}", "mode tcp"]
    lines += ["balance roundrobin", "timeout connect 5s", "timeout client 1m", "timeout server 1m"]
    return "\n".join([*lines, *(f"server node{number} {node}" for number, node in enumerate(nodes, 1)), ""])
