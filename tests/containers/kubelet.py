"""Imitates a kubelet: runs the pods of a real API server in a Runtime, and reports their status.

It runs a pod's containers one after another, and never restarts one. It acts only when `sync` is called.
"""

import base64
import ssl
import urllib.error
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.containers.kubernetes import CORE, Kubernetes
from tests.containers.runtime import Container, Runtime, entrypoint

DOMAIN = "jobs-raftsched-nodes.shop.svc.cluster.local"


@dataclass
class Pod:
    """`waiting` has the specs of the containers that have not started. `container` is the one that started last."""

    manifest: dict[str, Any]
    waiting: list[dict[str, Any]]
    container: Container = field(init=False)
    probe: dict[str, Any] | None = None
    phase: str = ""
    is_ready: bool = False

    @property
    def uid(self) -> str:
        return self.manifest["metadata"]["uid"]


class Kubelet:
    def __init__(self, kubernetes: Kubernetes, runtime: Runtime) -> None:
        self._kubernetes, self._runtime = kubernetes, runtime
        self.pods: dict[str, Pod] = {}
        self._files: dict[str, dict[str, bytes]] = {}

    def sync(self) -> None:
        listed = {one["metadata"]["name"]: one for one in self._kubernetes.call(f"{CORE}/pods")["items"]}
        self._files = {
            one["metadata"]["name"]: {key: decode(text) for key, text in one["data"].items()}
            for kind, decode in (("secrets?fieldSelector=type=Opaque", base64.b64decode), ("configmaps", str.encode))
            for one in self._kubernetes.call(f"{CORE}/{kind}")["items"]
        }
        for name, pod in list(self.pods.items()):
            if name not in listed or listed[name]["metadata"]["uid"] != pod.uid:
                self._runtime.running[pod.container.name].terminate(60)
                self._runtime.stop(self.pods.pop(name).container)
        for name, manifest in listed.items():
            if name not in self.pods:
                spec = manifest["spec"]
                self.pods[name] = Pod(manifest, [*spec.get("initContainers", []), *spec["containers"]])
                self._start_next(name)
            self._sync_pod(name)

    def _sync_pod(self, name: str) -> None:
        pod = self.pods[name]
        self._volumes(pod)
        exit_code = self._runtime.running[pod.container.name].exit_code
        if exit_code == 0 and pod.waiting:
            self._runtime.stop(pod.container)
            self._start_next(name)
            return
        # A pod whose container crashes again and again stays in the phase Running.
        has_ended = exit_code is not None and pod.manifest["spec"]["restartPolicy"] != "Always"
        phase = "Running" if not has_ended else "Failed" if exit_code else "Succeeded"
        is_ready = exit_code is None and not pod.waiting and self._passes_probe(pod)
        if (phase, is_ready) == (pod.phase, pod.is_ready):
            return
        pod.phase, pod.is_ready = phase, is_ready
        # The early time skips minReadySeconds.
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        patch = {"metadata": {"uid": pod.uid}, "status": {"phase": phase, "conditions": [ready]}}
        try:
            self._kubernetes.call(f"{CORE}/pods/{name}/status", patch, "PATCH")
        except urllib.error.HTTPError as error:
            error.close()
            if any(one["metadata"]["uid"] == pod.uid for one in self._kubernetes.call(f"{CORE}/pods")["items"]):
                raise

    def _start_next(self, name: str) -> None:
        pod = self.pods[name]
        spec, volumes = pod.waiting.pop(0), self._volumes(pod)
        index = pod.manifest["metadata"]["labels"].get("apps.kubernetes.io/pod-index")
        pod.probe = spec.get("readinessProbe")
        pod.container = Container(
            f"{name}.{spec['name']}",
            [*spec.get("command", entrypoint()), *spec.get("args", [])],
            {one["name"]: one.get("value", index) for one in spec["env"]},
            # A mount on /tmp would hide the runtime's directory, which lies there.
            [
                (volumes[one["name"]], one["mountPath"], "ro" if one.get("readOnly") else "rw")
                for one in spec["volumeMounts"]
                if one["mountPath"] != "/tmp"
            ]
            + self._runtime.mounts_of(spec["image"]),
        )
        self._runtime.start(pod.container)
        if index and pod.probe:
            self._runtime.publish(f"{name}.{DOMAIN}", pod.container)

    def _volumes(self, pod: Pod) -> dict[str, Path]:
        """Returns the directory of each volume, after updating those of Secrets and ConfigMaps."""
        paths = {}
        for volume in pod.manifest["spec"]["volumes"]:
            claim = volume.get("persistentVolumeClaim", {}).get("claimName")
            path = paths[volume["name"]] = self._runtime.volume(claim or f"{pod.uid}-{volume['name']}")
            if source := volume.get("secret") or volume.get("configMap"):
                files = self._files.get(source.get("secretName") or source["name"], {})
                if "items" in source:
                    files = {one["path"]: files[one["key"]] for one in source["items"] if one["key"] in files}
                for file in path.iterdir():
                    if file.read_bytes() != files.get(file.name):
                        file.unlink()
                self._runtime.volume(path.name, files)
        return paths

    def _passes_probe(self, pod: Pod) -> bool:
        if pod.probe is None:
            return True
        get = pod.probe["httpGet"]
        # A kubelet checks no certificate.
        https = urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
        url = f"{get['scheme']}://{self._runtime.address(pod.container)}:8100{get['path']}"
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(url, timeout=10).close()
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError):
                error.close()
            return False
        return True
