"""The commands, variables and probes of the chart and the Compose file run as processes, through starts and
upgrades.
"""

import base64
import http.client
import json
import shutil
import ssl
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.commands import command
from tests.containers.runtime import Container, Runtime, entrypoint
from tests.containers.tools import compose_services, instructions, output_of, rendered
from tests.waiting import until

pytestmark = [pytest.mark.soak, pytest.mark.cluster]

# This program sends jobs for ever, and exits at its first error.
SENDER = """
import itertools, app
for number in itertools.count():
    assert app.double.send(number).result() == 2 * number
    print("done", flush=True)
"""
DOMAIN = "jobs-raftsched-nodes.shop.svc.cluster.local"
TIMEOUT_S = 90


class Release:
    """A Helm release. The class does the work of the StatefulSet controller and the kubelet."""

    def __init__(self, runtime: Runtime, values: dict[str, Any], secrets: dict[str, dict[str, bytes]]) -> None:
        self.runtime, self.objects, self._secrets = runtime, rendered(values), secrets
        for made in (one for one in self.objects.values() if one["kind"] == "Secret"):
            secrets[made["metadata"]["name"]] = {key: base64.b64decode(text) for key, text in made["data"].items()}

    def container(self, kind: str, index: int = 0) -> Container:
        pod, name = self.objects[kind]["spec"]["template"]["spec"], f"{kind}-{index}"
        (spec,) = pod["containers"]
        files = {
            volume["name"]: {one["path"]: self._secrets[secret["secretName"]][one["key"]] for one in secret["items"]}
            for volume in pod["volumes"]
            if (secret := volume.get("secret"))
        }
        mounts = [
            (self.runtime.volume(f"{name}-{one['name']}", files.get(one["name"])), one["mountPath"], mode)
            for one in spec["volumeMounts"]
            # A mount on /tmp would hide the runtime's directory, which lies there.
            if one["mountPath"] != "/tmp" and (mode := "ro" if one.get("readOnly") else "rw")
        ]
        variables = {one["name"]: one.get("value", str(index)) for one in spec["env"]}
        return Container(name, [*entrypoint(), *spec["args"]], variables, mounts)

    def node(self, index: int) -> Container:
        return self.container("StatefulSet", index)

    def passes(self, index: int, probe: str) -> bool:
        node = self.node(index)
        self.runtime.running[node.name].require_alive()
        (spec,) = self.objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        get, address = spec[probe]["httpGet"], self.runtime.address(node)
        port = next(one["containerPort"] for one in spec["ports"] if one["name"] == get["port"])
        connection = http.client.HTTPConnection(address, port, timeout=spec[probe]["timeoutSeconds"])
        if get["scheme"] == "HTTPS":
            # A kubelet checks no certificate.
            connection = http.client.HTTPSConnection(address, port, timeout=5, context=ssl._create_unverified_context())
        try:
            with closing(connection):
                connection.request("GET", get["path"])
                return connection.getresponse().status == 200
        except OSError:
            return False

    def start(self, *indexes: int) -> None:
        """Starts the nodes, and publishes each one's host name only after its startup probe has passed."""
        for index in indexes:
            self.runtime.start(self.node(index))
        for index in indexes:
            until(lambda index=index: self.passes(index, "startupProbe"), f"node {index} has started", TIMEOUT_S)
            self.runtime.publish(f"jobs-raftsched-{index}.{DOMAIN}", self.node(index))

    def wait_ready(self, *indexes: int) -> None:
        until(lambda: all(self.passes(index, "readinessProbe") for index in indexes), "nodes are ready", TIMEOUT_S)


def finish(runtime: Runtime, container: Container) -> None:
    output = runtime.start(replace(container, command=["sh", "-c", '"$@" && echo succeeded', "sh", *container.command]))
    until(lambda: not output.alive, f"{container.name} ends", TIMEOUT_S)
    assert output.tail(1) == "succeeded", output.tail()


def wait_for_work(runtime: Runtime) -> None:
    sender = runtime.running["sender"]

    def done() -> int:
        sender.require_alive()
        return sender.log_path.read_text().count("done\n")

    before = done()
    until(lambda: done() > before + 5, "more jobs have run", TIMEOUT_S)


@pytest.mark.parametrize("tls", [{}, {"secretName": "own"}, {"enabled": False}], ids=["generated", "own", "none"])
def test_the_chart_through_start_upgrade_lost_volume_and_new_addresses(
    runtime: Runtime, tmp_path: Path, tls: dict[str, Any]
) -> None:
    command("certs", "init", "--dir", tmp_path)
    command("certs", "issue", "nodes", *(f"--host=jobs-raftsched-{n}.{DOMAIN}" for n in (1, 2, 3)), "--dir", tmp_path)
    files = {"ca.crt": "authority.pem", "tls.crt": "nodes.pem", "tls.key": "nodes.key"}
    values = {"tls": tls, "workers": {"args": ["app:app"], "token": {"role": "worker"}}}
    release = Release(runtime, values, {"own": {key: (tmp_path / name).read_bytes() for key, name in files.items()}})

    release.start(3)
    assert (release.passes(3, "livenessProbe"), release.passes(3, "readinessProbe")) == (True, False)
    release.start(2, 1)
    release.wait_ready(1, 2, 3)
    finish(runtime, release.container("Job"))
    worker = release.container("Deployment")
    runtime.start(worker)
    assert "WORKER" in output_of(*runtime.inside(worker, "raftsched", "--json", "auth", "whoami"))
    for line, refusal in (("raftsched --json job list", "PERMISSION_DENIED"), ("mktemp -p /var/tmp", "Read-only")):
        assert refusal in output_of(*runtime.inside(worker, "sh", "-c", f"! {line} 2>&1"))
    sender = replace(release.container("Job"), name="sender", command=["python", "-c", SENDER])
    runtime.start(sender)
    wait_for_work(runtime)

    release.objects = rendered(values | {"nodes": {"env": {"RAFTSCHED_RETENTION_MAX_AGE": "7d"}}})
    grace_s = release.objects["StatefulSet"]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
    for index in (3, 2, 1):
        runtime.stop(release.node(index), grace_s=grace_s)
        wait_for_work(runtime)
        release.start(index)
        release.wait_ready(index)
    finish(runtime, release.container("Job"))

    runtime.stop(release.node(1))
    shutil.rmtree(runtime.volume("StatefulSet-1-data"))
    release.start(1)
    release.wait_ready(1, 2, 3)
    wait_for_work(runtime)

    runtime.stop(sender)
    for index in (1, 2, 3):
        runtime.stop(release.node(index))
    release.start(1, 2, 3)
    release.wait_ready(1, 2, 3)
    runtime.start(sender)
    wait_for_work(runtime)

    def run(line: str) -> str:
        return output_of(*runtime.inside(release.node(1), "bash", "-o", "pipefail", "-c", line))

    assert "all nodes have the same state" in run("raftsched cluster verify")
    restore = "raftsched restore - --data /var/lib/raftsched/copy --id 1 --cluster-id copy --json"
    jobs = json.loads(run(f"raftsched cluster backup - | {restore}"))["jobs"]
    assert jobs > 30


def test_the_compose_file_runs_a_job_and_is_restored(runtime: Runtime) -> None:
    services = compose_services()

    def container(name: str) -> Container:
        spec = services[name]
        words = [
            *(spec.get("entrypoint") or entrypoint()),
            *(spec.get("command") or json.loads(instructions("CMD")[0])),
        ]
        mounts = [
            (runtime.volume(one["source"]), one["target"], "ro" if one.get("read_only") else "rw")
            for one in spec["volumes"]
            if one["type"] == "volume"
        ]
        return Container(name, [word.replace("$$", "$") for word in words], spec.get("environment", {}), mounts)

    def wait_for_health() -> None:
        check = runtime.inside(container("node-1"), *services["node-1"]["healthcheck"]["test"][1:])
        until(lambda: subprocess.run(check, capture_output=True, check=False).returncode == 0, "health", TIMEOUT_S)

    finish(runtime, container("secrets"))
    for name in ("node-1", "node-2", "node-3"):
        runtime.start(container(name))
        runtime.publish(name, container(name))
    wait_for_health()
    finish(runtime, container("worker-token"))
    for name in ("schedules-token", "schedules"):
        finish(runtime, container(name))
    worker = runtime.start(container("worker"))
    assert "APPLICATION" in output_of(*runtime.inside(container("worker"), "raftsched", "--json", "auth", "whoami"))
    until(lambda: "ticked" in worker.tail(), "the scheduled task runs", TIMEOUT_S)
    admin = container("worker-token")
    trusting = {**admin.variables, "RAFTSCHED_TLS_AUTHORITY": "/etc/raftsched/client/authority.pem"}
    runtime.start(replace(admin, name="sender", command=["python", "-c", SENDER], variables=trusting))
    wait_for_work(runtime)

    # The manual's steps for a backup and a restore.
    nodes, data = [container(f"node-{number}") for number in (1, 2, 3)], "/var/lib/raftsched/data"
    backup = subprocess.check_output(runtime.inside(nodes[0], "raftsched", "cluster", "backup", "-"))
    runtime.running["sender"].kill()
    for one in (container("worker"), *nodes):
        runtime.stop(one)
    for node in nodes:
        output_of(*runtime.inside(node, "mv", "-T", data, "/var/lib/raftsched/old"))
    restore = runtime.inside(nodes[0], "raftsched", "restore", "-", f"--data={data}", "--id=1", "--cluster-id=second")
    subprocess.run(restore, input=backup, check=True)
    for node in nodes:
        runtime.start(replace(node, variables={**node.variables, "RAFTSCHED_CLUSTER_ID": "second"}))
        runtime.publish(node.name, node)
    wait_for_health()
    finish(runtime, container("worker-token"))
    assert "double" in output_of(*runtime.inside(nodes[0], "raftsched", "job", "list", "--json"))
