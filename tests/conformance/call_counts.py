"""Counts the calls that a node has served, by their methods. Use it with the fixture `own_node`."""

import re
from collections import Counter
from urllib.request import urlopen

from tests.cluster.harness import Cluster


def calls_so_far(cluster: Cluster) -> Counter[str]:
    with urlopen(f"{cluster.http_url(1)}/metrics") as response:
        found = re.findall(r'rpc_seconds_count\{[^}]*method="[^"]*?(\w+)"[^}]*\} (\d+)', response.read().decode())
    return sum((Counter({method: int(count)}) for method, count in found), Counter())
