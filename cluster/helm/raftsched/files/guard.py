"""Refuses a Helm upgrade or rollback that would stop a majority of the nodes, or bring back a retired secret.

Helm runs this program before it changes any object. The argument describes the target revision, while the mounted
ConfigMap and Secrets still belong to the deployed one. The image may be of any release, so the program uses only the
standard library and `raftsched cluster status`.
"""

import hashlib
import http.client
import json
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

MOUNTS = Path("/etc/raftsched")
POD_INDEXES = range(1, 8)


def quorum_refusal(members: set[int], voters: set[int], ready: set[int], link_fault: str, replicas: int) -> str:
    """Returns why the nodes must not be restarted as `replicas` pods, or "" if they may. The sets contain node ids."""
    if dropped := sorted(node for node in members if node > replicas and node in POD_INDEXES):
        return f"nodes.replicas={replicas} would stop the members {dropped}. Run `raftsched cluster remove` for each."
    up, majority = voters & ready, len(voters) // 2 + 1
    if len(up) < majority:
        # There is no quorum to lose, and this change may be the one that restores it.
        return ""
    if link_fault:
        return f"restarting a node could leave no connected majority. {link_fault} Repair it first."
    # The controller replaces pods from the highest index down, and waits only for those that it has passed. So when
    # it first stops a ready node, all higher nodes are ready, and the lower ones are as they are now.
    first = max(up)
    down = sorted(node for node in voters - up if node < first)
    if len(voters) - len(down) - 1 < majority:
        return (
            f"restarting node {first} would leave no majority of the {len(voters)} voters (not ready: {down}). "
            "Bring the missing nodes back first."
        )
    return ""


def is_ready(host: str) -> bool:
    """Probes a node as the kubelet does, without a token or a certificate check. The node may or may not use TLS."""
    for connection in (
        http.client.HTTPSConnection(host, 8100, timeout=5, context=ssl._create_unverified_context()),
        http.client.HTTPConnection(host, 8100, timeout=5),
    ):
        try:
            with closing(connection):
                connection.request("GET", "/readyz")
                return connection.getresponse().status == http.HTTPStatus.OK
        except (OSError, http.client.HTTPException) as error:
            sys.stderr.write(f"{host}: {error}\n")
    return False


def observe(host_format: str, replicas: int) -> tuple[set[int], set[int], set[int], str]:
    """Returns the ids of the members, of the voters, and of the ready nodes, and the summary of a poor link or ""."""
    done = subprocess.run(["raftsched", "cluster", "status", "--json"], capture_output=True, text=True, check=False)
    report = json.loads(done.stdout or "{}")
    if statuses := [node["status"] for node in report.get("nodes", []) if node["status"]]:
        members = max(statuses, key=lambda status: int(status["applied_index"]))["nodes"]
        return (
            {member["id"] for member in members},
            {member["id"] for member in members if member["role"] != "LEARNER"},
            {status["node"] for status in statuses if status["health"] == "SERVING"},
            next((one["summary"] for one in report["cluster"].get("problems", []) if one["kind"] == "LINK"), ""),
        )
    # The target's credentials do not fit the running nodes if it turns TLS on or off, or has a new admin token.
    sys.stderr.write(f"No node reports its status, so the pods are probed instead. {done.stdout}{done.stderr}")
    with ThreadPoolExecutor(len(POD_INDEXES)) as threads:
        results = threads.map(is_ready, (host_format % index for index in POD_INDEXES))
    ready = {index for index, result in zip(POD_INDEXES, results, strict=True) if result}
    assumed = set(range(1, max({replicas, *ready}) + 1))
    return assumed, assumed, ready, ""


def refusal_of(target: dict[str, Any]) -> str:
    revision = MOUNTS / "release/revision"
    is_earlier = revision.exists() and int(revision.read_text()) > target["revision"]
    for path, sha256 in target["secrets"].items():
        file = MOUNTS / path
        if file.exists() and hashlib.sha256(file.read_bytes()).hexdigest() != sha256:
            return f"this revision has another {file.name}. Use `helm upgrade`, which keeps the current secrets."
        # An upgrade may be the one that creates the Secret.
        if is_earlier and not file.exists():
            return f"this revision would bring back the deleted {file.name}. Use `helm upgrade`, which makes a new one."
    deployed = MOUNTS / "release/pod-template"
    if deployed.exists() and deployed.read_text() == target["podTemplate"]:
        return ""
    return quorum_refusal(*observe(target["host"], target["replicas"]), target["replicas"])


def main() -> None:
    target = json.loads(sys.argv[1])
    if refusal := refusal_of(target):
        sys.exit(
            f"refused: {refusal}\nHelm leaves a refused rollback pending, which blocks upgrades. To discard it, run: "
            f"kubectl delete secret -l owner=helm,name={target['release']},status=pending-rollback"
        )


if __name__ == "__main__":
    main()
