"""Helm and Kubernetes' own controllers operate real nodes, under the `restricted` Pod Security level."""

import base64
import json
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.cluster.commands import command
from tests.containers.kubelet import DOMAIN, Kubelet, Pod
from tests.containers.kubernetes import CORE, Kubernetes, control_plane
from tests.containers.runtime import Runtime
from tests.containers.tools import CHART, output_of, released_chart, rendered
from tests.waiting import until

pytestmark = [pytest.mark.soak, pytest.mark.cluster, pytest.mark.timeout(1800)]

NAME = "jobs-raftsched"
SERVICE = f"{NAME}.shop.svc.cluster.local"
STATEFUL_SET = f"/apis/apps/v1/namespaces/shop/statefulsets/{NAME}"
UPGRADE = ("upgrade", "jobs", CHART, "--reuse-values")
RESTART = "--set=nodes.env.RAFTSCHED_RETENTION_MAX_AGE=7d"
# Prints the response to a GET of the URL in the first argument. The bearer token comes from standard input.
GET = """
import ssl, sys, urllib.request as r
request = r.Request(sys.argv[1], headers={"Authorization": "Bearer " + input()})
print(r.urlopen(request, context=ssl.create_default_context(cafile="/etc/raftsched/tls/ca.crt")).read().decode())
"""


class Site:
    """A Kubernetes cluster, as its operator uses it."""

    def __init__(self, kubernetes: Kubernetes, runtime: Runtime) -> None:
        self.kubernetes, self.runtime, self.kubelet = kubernetes, runtime, Kubelet(kubernetes, runtime)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        until(lambda: self.kubelet.sync() or condition(), what, 240, every_s=0.2)

    def _helm(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(self.kubernetes.helm, *arguments)
            self.wait(running.done, "helm ends")
        self.kubelet.sync()
        return running.result()

    def helm(self, *arguments: object) -> None:
        """Requires success without a warning, such as that of the Pod Security admission."""
        done = self._helm(*arguments)
        assert (done.returncode, done.stderr) == (0, ""), done.stderr

    def refusal(self, *arguments: object) -> str:
        """Requires a failure that leaves the nodes alone. Returns Helm's error and the last lines of a failed hook."""
        before = self.kubernetes.call(STATEFUL_SET)["spec"]
        done = self._helm(*arguments)
        assert done.returncode
        assert self.kubernetes.call(STATEFUL_SET)["spec"] == before
        return done.stderr + "".join(self.log(pod, 2) for name, pod in self.kubelet.pods.items() if name in done.stderr)

    def log(self, pod: Pod, lines: int = 40) -> str:
        return self.runtime.running[pod.container.name].tail(lines)

    def node(self, index: int) -> Pod:
        return self.kubelet.pods[f"{NAME}-{index}"]

    def run(self, *words: str, index: int = 1, given: str = "") -> str:
        return output_of(*self.runtime.inside(self.node(index).container, *words), input=given)

    def secret(self) -> dict[str, str]:
        return self.kubernetes.call(f"{CORE}/secrets/{NAME}")["data"]

    def wait_for_rollout(self) -> None:
        def is_done() -> bool:
            found = self.kubernetes.call(STATEFUL_SET)
            counts = {found["status"].get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_current and counts == {found["spec"]["replicas"]}

        self.wait(is_done, "all nodes are updated and ready")


@pytest.fixture
def site(runtime: Runtime, tmp_path: Path) -> Iterator[Site]:
    with control_plane(tmp_path) as kubernetes:
        yield Site(kubernetes, runtime)


def worker_role(site: Site) -> str:
    return site.kubernetes.call(f"{CORE}/secrets/{NAME}")["metadata"]["annotations"]["raftsched/worker-role"]


def test_a_new_installation_keeps_the_role_application(site: Site) -> None:
    site.helm("install", "jobs", CHART)
    site.wait_for_rollout()
    site.helm(*UPGRADE)
    assert worker_role(site) == "application"


def test_a_released_chart_upgrades_in_place_and_registers_its_schedules(site: Site, tmp_path: Path) -> None:
    site.runtime.build_previous_image()
    site.helm("install", "jobs", released_chart(tmp_path), "--set=workers.args={app:app},workers.replicas=0")
    site.wait_for_rollout()
    released = site.secret()
    site.helm(*UPGRADE)
    site.wait_for_rollout()
    assert site.secret() == released
    assert len(set(site.secret().values())) == 4
    assert worker_role(site) == "application"
    site.helm(*UPGRADE, "--set=workers.replicas=1,workers.graceSeconds=5,workers.serviceAccount.create=true")
    site.wait(lambda: any("ticked" in site.log(pod) for pod in site.kubelet.pods.values()), "the schedule runs")
    assert "missing" in site.refusal(*UPGRADE, "--set=workers.args={missing:app}")

    site.kubernetes.call(f"{CORE}/secrets/{NAME}", {"stringData": {"viewer.token": "x" * 48}}, "PATCH")
    rotated = site.secret()
    assert "has another viewer.token" in site.refusal("rollback", "jobs", 3)
    site.helm("uninstall", "jobs")
    site.helm("install", "jobs", CHART, "--set=tls.enabled=false")
    assert site.secret() == rotated


def test_a_rollback_brings_back_no_retired_certificate(site: Site, tmp_path: Path) -> None:
    def certificates() -> dict[str, str]:
        return site.kubernetes.call(path)["data"]

    def refused_rollback() -> str:
        refusal = site.refusal("rollback", "jobs", 1)
        site.kubernetes.call(f"{CORE}/secrets?labelSelector={refusal.split('secret -l ')[1]}", method="DELETE")
        return refusal

    path = f"{CORE}/secrets/{NAME}-generated-tls"
    site.helm("install", "jobs", CHART)
    site.wait_for_rollout()
    first = certificates()
    site.helm(*UPGRADE)
    site.helm("rollback", "jobs", 1)
    site.helm(*UPGRADE)
    assert certificates() == first

    command("certs", "init", "--dir", directory := tmp_path / "new")
    command("certs", "issue", "nodes", "--host", f"*.{DOMAIN}", "--dir", directory)
    files = {"ca.crt": "authority.pem", "tls.crt": "nodes.pem", "tls.key": "nodes.key"}
    for keys in (("tls.crt", "tls.key"), ("ca.crt",)):
        site.kubernetes.call(path, {"stringData": {key: (directory / files[key]).read_text() for key in keys}}, "PATCH")
        rotated = certificates()
        assert f"has another {keys[0]}" in refused_rollback()
        assert certificates() == rotated

    site.kubernetes.call(path, method="DELETE")
    assert "would bring back the deleted ca.crt" in refused_rollback()
    site.helm(*UPGRADE)
    assert not {*certificates().values()} & {*first.values(), *rotated.values()}


def test_members_are_stopped_only_after_their_removal(site: Site) -> None:
    site.helm("install", "jobs", CHART)
    site.wait_for_rollout()
    site.helm(*UPGRADE, "--set=nodes.replicas=5")
    for index in (4, 5):
        site.run("raftsched", "cluster", "add", f"{index}={NAME}-{index}.{DOMAIN}:7100", "--timeout=1m")
        site.wait(lambda: "LEARNER" not in site.run("sh", "-c", "raftsched cluster status --json; true"), "promotion")
    site.wait_for_rollout()
    assert "node 4 is still a member" in site.refusal(*UPGRADE, "--set=nodes.replicas=3")
    assert "would stop the members [4, 5]" in site.refusal("rollback", "jobs", 1)
    for index in (5, 4):
        site.run("raftsched", "cluster", "remove", str(index), "--timeout=1m")
    site.helm("rollback", "jobs", 1)
    site.wait_for_rollout()
    assert "all nodes have the same state" in site.run("raftsched", "cluster", "verify")


def test_a_node_is_repaired_and_volumes_grow_while_the_others_keep_running(site: Site) -> None:
    site.helm("install", "jobs", CHART, "--set=nodes.zoneSpread=required,commonLabels.team=shop")
    site.wait_for_rollout()
    # A rollout that has stopped at a broken node can be rolled back.
    site.helm(*UPGRADE, "--set=nodes.env.RAFTSCHED_RETENTION_MAX_AGE=wrong")
    site.wait(lambda: any("wrong" in site.log(pod) for pod in site.kubelet.pods.values()), "node 3 fails")
    site.helm("rollback", "jobs", 1)
    site.wait_for_rollout()
    others = site.node(2).uid, site.node(3).uid

    site.helm(*UPGRADE, "--set=nodes.hold={1}")
    site.kubernetes.call(f"{CORE}/pods/{NAME}-1", method="DELETE")
    site.wait(lambda: f"{NAME}-1.hold" in site.runtime.running, "node 1 is held")
    site.wait(lambda: site.node(2).is_ready and site.node(3).is_ready, "the others serve")
    for change in ((*UPGRADE, RESTART), (*UPGRADE, "--set=tls.secretName=new"), ("rollback", "jobs", 2)):
        refusal = site.refusal(*change)
        assert "no majority of the 3 voters (not ready: [1])" in refusal
    _, selector = refusal.split("kubectl delete secret -l ")
    site.kubernetes.call(f"{CORE}/secrets?labelSelector={selector}", method="DELETE")
    site.run("sh", "-c", "echo corrupt > /var/lib/raftsched/data/state/data.mdb")
    assert "damaged-" in site.run("raftsched", "repair", "--data", "/var/lib/raftsched/data")
    site.helm(*UPGRADE, "--set-json=nodes.hold=[]")
    site.wait_for_rollout()

    for setting in ("className=fast", "size=50Gi"):
        assert "--cascade=orphan" in site.refusal(*UPGRADE, f"--set=nodes.storage.{setting}")
    site.kubernetes.call(STATEFUL_SET, {"propagationPolicy": "Orphan"}, "DELETE")
    site.wait(lambda: not site.kubernetes.call(STATEFUL_SET.removesuffix(f"/{NAME}"))["items"], "the pods are orphans")
    site.helm(*UPGRADE, "--set=nodes.storage.size=50Gi")
    site.wait_for_rollout()
    assert (site.node(2).uid, site.node(3).uid) == others
    assert "all nodes have the same state" in site.run("raftsched", "cluster", "verify")


def test_backups_metrics_and_demand_work_with_tls(site: Site, tmp_path: Path) -> None:
    hosts = (SERVICE, *(f"{NAME}-{index}.{DOMAIN}" for index in (1, 2, 3)))
    command("certs", "issue", "nodes", *(f"--host={host}" for host in hosts), "--dir", tmp_path)
    files = {"ca.crt": "authority.pem", "tls.crt": "nodes.pem", "tls.key": "nodes.key"}
    data = {key: (tmp_path / name).read_text() for key, name in files.items()}
    site.kubernetes.call(f"{CORE}/secrets", {"metadata": {"name": "tls"}, "stringData": data})
    backup = "--set=backup.enabled=true,backup.existingClaim=backups,backup.keep=2"
    site.helm("install", "jobs", CHART, backup, "--set=tls.secretName=tls,workers.args={app:app},workers.replicas=0")
    site.wait_for_rollout()

    def run_job(name: str, spec: object) -> None:
        jobs = "/apis/batch/v1/namespaces/shop/jobs"
        site.kubernetes.call(jobs, {"metadata": {"name": name}, "spec": spec})
        site.wait(lambda: site.kubernetes.call(f"{jobs}/{name}")["status"].get("succeeded"), f"the Job {name} succeeds")

    old = [f"{NAME}-{year}0101T000000Z.backup" for year in (2001, 2002)]
    volume = site.runtime.volume("backups", dict.fromkeys([*old, "by-hand.backup"], b""))
    cron_job = site.kubernetes.call(f"/apis/batch/v1/namespaces/shop/cronjobs/{NAME}-backup")
    run_job("backup", cron_job["spec"]["jobTemplate"]["spec"])
    *kept, new = sorted(volume.iterdir())
    assert [file.name for file in kept] == ["by-hand.backup", old[1]]
    command("restore", new, "--data", tmp_path / "restored", "--id", "1", "--cluster-id", "copy")

    # The operators are not installed, so the test makes the requests that their objects describe.
    workers = {"args": ["app:app"], "autoscaling": {"enabled": True, "queues": ["default", "mail"], "target": 5}}
    objects = rendered({"tls": {"secretName": "tls"}, "serviceMonitor": {"enabled": True}, "workers": workers})
    run_job("tokens", objects["Job"]["spec"])
    site.runtime.publish(SERVICE, site.node(2).container)

    def get(url: str, reference: dict[str, str]) -> str:
        return site.run("python", "-c", GET, url, given=base64.b64decode(site.secret()[reference["key"]]).decode())

    (scrape,) = objects["ServiceMonitor"]["spec"]["endpoints"]
    (port,) = (one["port"] for one in objects["Nodes"]["spec"]["ports"] if one["name"] == scrape["port"])
    url = f"{scrape['scheme']}://{scrape['tlsConfig']['serverName']}:{port}{scrape['path']}"
    assert "raftsched_has_leader" in get(url, scrape["authorization"]["credentials"])
    trigger = objects["ScaledObject"]["spec"]["triggers"][0]["metadata"]
    token = objects["TriggerAuthentication"]["spec"]["secretTargetRef"][0]
    site.wait(lambda: json.loads(get(trigger["url"], token))[trigger["valueLocation"]] > 0, "the schedule is demand")
