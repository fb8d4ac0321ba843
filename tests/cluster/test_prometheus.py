"""A real Prometheus scrapes a cluster with the files of cluster/monitoring."""

import json
import re
import shutil
import ssl
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from pathlib import Path

import pytest

from raftsched.client import LimitScope, RetryPolicy, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT, Process, free_ports
from tests.containers.tools import CHART, rendered
from tests.programs import require_program
from tests.unit.raft.callers import make_certificate
from tests.waiting import until

MONITORING = ROOT / "cluster" / "monitoring"
# The rules' minutes and hours become seconds. alerts_test.yml tests their real lengths.
QUICKER = {r" +for: .*\n": "", r"> 60\n": "> 1\n", r"> 3600\n": "> 5\n", r"< 900\n": "< 4\n"}
ALERTS = {"QueueStalled", "QueueWithoutWorkers", "JobSilent", "RunsMissed", "CertificateExpiring", "DiskFull"}
TOKEN = "the-token-for-reading-0123456789"


def fetch(url: str, tls: ssl.SSLContext | None = None) -> bytes:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(urllib.request.Request(url, headers={"Authorization": f"Bearer {TOKEN}"}), timeout=60) as response:
        return response.read()


class Prometheus(Process):
    def __init__(self, directory: Path, scrapes: list[dict]) -> None:
        rules = (MONITORING / "alerts.yml").read_text()
        for slow, quick in QUICKER.items():
            rules, count = re.subn(slow, quick, rules)
            assert count, slow
        (directory / "alerts.yml").write_text(rules)
        pace = {"scrape_interval": "1s", "evaluation_interval": "500ms"}
        config = directory / "prometheus.yml"
        config.write_text(json.dumps({"global": pace, "rule_files": ["alerts.yml"], "scrape_configs": scrapes}))
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        command = [require_program("prometheus"), f"--config.file={config}", f"--web.listen-address={self.address}"]
        super().__init__("prometheus", [*command, f"--storage.tsdb.path={directory / 'tsdb'}"], directory / "log", {})

    def query(self, expression: str) -> list[dict]:
        url = f"http://{self.address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        return json.loads(fetch(url))["data"]["result"]

    def firing_alerts(self) -> set[str]:
        return ALERTS & {one["metric"]["alertname"].removeprefix("Raftsched") for one in self.query("ALERTS")}


def set_reserve(cluster: Cluster, number: int, size: str) -> None:
    config = cluster.directory / f"node-{number}.toml"
    config.write_text(re.sub(r"disk_reserve = .*", f'disk_reserve = "{size}"', config.read_text()))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes. Node 3 has a certificate that expires in two days, and less free space than its disk reserve."""
    require_program("prometheus")
    ca = make_certificate(tmp_path / "authority", "DNS:authority", days=400)
    (tmp_path / "token").write_text(TOKEN)
    with closing(Cluster(tmp_path / "cluster", disk_reserve="16MiB")) as cluster:
        for (number, node), port in zip(cluster.nodes.items(), free_ports(3), strict=True):
            own = make_certificate(tmp_path / f"tls-{number}", "IP:127.0.0.1", ca, days=2 if number == 3 else 90)
            node.command += [f"--http-listen=127.0.0.1:{port}", f"--http-read-token-file={tmp_path / 'token'}"]
            node.command += [f"--http-certificate={own / 'certificate.pem'}", f"--http-key={own / 'key.pem'}"]
        set_reserve(cluster, 3, "900000GiB")
        yield cluster.start()


@contextmanager
def scraping(directory: Path, scrapes: list[dict]) -> Iterator[Prometheus]:
    prometheus = Prometheus(directory, scrapes)
    prometheus.start()
    try:
        until(lambda: prometheus.require_alive() or "ready to receive" in prometheus.tail(), "Prometheus is ready", 60)
        yield prometheus
    finally:
        prometheus.kill()


@pytest.fixture
def prometheus(tmp_path: Path, cluster: Cluster) -> Iterator[Prometheus]:
    scrape = {
        "job_name": "raftsched",
        "scheme": "https",
        "tls_config": {"ca_file": "authority/certificate.pem"},
        "authorization": {"credentials_file": "token"},
        "static_configs": [{"targets": [cluster.http_url(one).removeprefix("https://") for one in cluster.nodes]}],
    }
    with scraping(tmp_path, [scrape]) as prometheus:
        yield prometheus


def promtool(*arguments: str, given: bytes = b"") -> None:
    done = subprocess.run([require_program("promtool"), *arguments], cwd=MONITORING, input=given, capture_output=True)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()


@pytest.mark.parametrize("tests", ["alerts_test.yml", "restarts_test.yml"])
def test_promtool_passes_the_configuration_and_a_test_of_every_rule(tests: str) -> None:
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", tests)
    tested = re.findall(r"- name: (\w+)", (MONITORING / tests).read_text())
    assert re.findall(r"- alert: (\w+)", (MONITORING / "alerts.yml").read_text()) == tested


def test_faults_raise_and_clear_their_alerts_and_every_panel_has_data(
    cluster: Cluster, prometheus: Prometheus, tmp_path: Path
) -> None:
    with SyncClient(list(cluster.addresses.values())) as client:
        client.put_limit(LimitScope.QUEUE, "default", concurrency=5)
        job = client.create(
            "record",
            payload={"key": "watched", "sleep_ms": 0, "failures": 0},
            every=timedelta(seconds=1),
            labels={"raftsched/metrics": "true"},
        )
        until(lambda: prometheus.firing_alerts() == ALERTS, "all alerts fire", 90, every_s=0.3)

        cluster.nodes[3].kill()
        set_reserve(cluster, 3, "16MiB")
        shutil.copytree(tmp_path / "tls-1", tmp_path / "tls-3", dirs_exist_ok=True)
        cluster.nodes[3].start()
        client.update(job.id, every=timedelta(days=1), start=timedelta(days=1))
        cluster.start_worker("worker")
    until(
        lambda: prometheus.query("min(min_over_time(up[3s])) == 1") and not prometheus.firing_alerts(),
        "they clear",
        90,
        0.3,
    )

    for panel in json.loads((MONITORING / "grafana.json").read_text())["panels"]:
        for target in panel["targets"]:
            query = target["expr"].replace("$job", "raftsched").replace("$__rate_interval", "5m")
            until(lambda query=query: prometheus.query(query), f"the panel {panel['title']!r} has data", every_s=0.3)
    tls = ssl.create_default_context(cafile=tmp_path / "authority" / "certificate.pem")
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    promtool("check", "metrics", given=fetch(f"{cluster.http_url(cluster.leader())}/metrics", tls))


def as_the_operator_scrapes(namespace: str, port: int) -> dict:
    """Returns the scrape job for the chart's ServiceMonitor in this Kubernetes namespace."""
    objects = rendered({"serviceMonitor": {"enabled": True}}, CHART, f"--namespace={namespace}")
    (endpoint,) = objects["ServiceMonitor"]["spec"]["endpoints"]
    pod = "jobs-raftsched-1"
    of_operator = {"namespace": namespace, "pod": pod, "service": "nodes", "container": "node", "endpoint": "metrics"}
    return {
        "job_name": namespace,
        "static_configs": [
            {"targets": [f"127.0.0.1:{port}"], "labels": of_operator | {"__meta_kubernetes_pod_name": pod}}
        ],
        "honor_labels": endpoint.get("honorLabels", False),
        "relabel_configs": [
            {re.sub("([A-Z])", r"_\1", key).lower(): value for key, value in rule.items()}
            for rule in endpoint["relabelings"]
        ],
    }


def test_the_charts_alerts_name_the_cluster_and_the_namespace_of_the_jobs(tmp_path: Path) -> None:
    dead_letters = {"live": ["billing", "billing", "shop"], "staging": ["billing"]}
    with ExitStack() as running:
        scrapes, clusters = [], {}
        for name in dead_letters:
            cluster = clusters[name] = running.enter_context(closing(Cluster(tmp_path / name, nodes=1)))
            (port,) = free_ports(1)
            cluster.nodes[1].command += [f"--http-listen=127.0.0.1:{port}"]
            cluster.start().start_worker("worker", "--namespace=*")
            scrapes.append(as_the_operator_scrapes(name, port))
        prometheus = running.enter_context(scraping(tmp_path, scrapes))
        until(lambda: len(prometheus.query("raftsched_jobs")) == len(clusters), "both clusters are scraped")
        for name, namespaces in dead_letters.items():
            for number, namespace in enumerate(namespaces):
                with SyncClient([clusters[name].addresses[1]], namespace) as client:
                    payload = {"key": str(number), "sleep_ms": 0, "failures": 1}
                    client.create("record", payload=payload, retry=RetryPolicy(max_attempts=1))

        def alerts() -> set[tuple[str, str]]:
            found = prometheus.query('last_over_time(ALERTS{alertname="RaftschedNewDeadLetters"}[10m])')
            return {(one["metric"]["job"], one["metric"]["namespace"]) for one in found}

        expected = {(f"raftsched/{name}/jobs", one) for name, namespaces in dead_letters.items() for one in namespaces}
        until(lambda: alerts() == expected, "each namespace of each cluster has an alert", every_s=0.3)
        panels = json.loads((MONITORING / "grafana.json").read_text())["panels"]
        (count,) = (one["expr"] for panel in panels for one in panel["targets"] if "_dead_letters" in one["expr"])

        def shown(name: str) -> list[int]:
            return [int(one["value"][1]) for one in prometheus.query(count.replace("$job", f"raftsched/{name}/jobs"))]

        until(lambda: (shown("live"), shown("staging")) == ([3], [1]), "the dashboard counts them", every_s=0.3)
        # Prometheus gives this prefix to each label that a target's label hides.
        labels = json.loads(fetch(f"http://{prometheus.address}/api/v1/labels"))["data"]
        assert [label for label in labels if label.startswith("exported_")] == []
