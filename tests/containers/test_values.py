"""The chart obeys each value or refuses it, and its guard knows which restarts keep a majority."""

import copy
import functools
import json
import re
import runpy
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.containers.tools import CHART, output_of, released_chart, rendered, tools

SCALING = {"enabled": True, "queues": ["mail"], "target": 5}
PLAINTEXT = {"tls": {"enabled": False}}
FEATURES = PLAINTEXT | {
    "existingSecret": "mine",
    "workers": {"args": ["mail:app"], "autoscaling": SCALING},
    "serviceMonitor": {"enabled": True},
    "backup": {"enabled": True, "existingClaim": "backups"},
}


def test_an_unknown_name_is_refused_in_every_section() -> None:
    def add_unknown(section: dict[str, Any], path: str) -> Iterator[str]:
        for key, value in section.items():
            if isinstance(value, dict) and value and key != "requests":
                yield from add_unknown(value, f"{path}_{key}")
        section[f"{path}_end"] = 1
        yield f"{path}_end"

    values = yaml.safe_load((CHART / "values.yaml").read_text())
    names = list(add_unknown(values, "unknown"))
    with pytest.raises(AssertionError, match="unknown_nodes_storage_end") as refusal:
        rendered(values)
    assert [name for name in names if name not in str(refusal.value)] == []


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"workers": {"command": ["sh", "-c", "raftsched worker mail:app"]}}, "workers.schedules.command: "),
        ({"workers": {"command": ["/app/start.sh"]}}, "workers.schedules.register=false"),
        ({"nodes": {"hold": [4]}}, "there is no node 4"),
        ({"image": {"tag": "0.7.0"}}, "needs raftsched 1.0.0 or later, not 0.7.0"),
        ({"guard": None}, "missing property 'guard'|guard is required"),
        ({"backup": {"keep": None}}, "missing property 'keep'|keep is required"),
        ({"nodes": {"podLabels": {"app.kubernetes.io/name": "x"}}}, "app.kubernetes.io/name"),
        ({"workers": {"env": {"KEY": {"valueFrom": {}}}}}, "workers/env/KEY"),
        ({"workers": {"args": ["--shell"]}}, "--shell needs --queue"),
        ({"workers": {"args": ["--http=http://web/jobs"]}}, "--http needs --queue or --handler"),
        ({"workers": {"args": ["a:b", "--grace=1m"], "graceSeconds": 5}}, "either this value or --grace"),
        (PLAINTEXT | {"workers": {"autoscaling": SCALING}}, "no workers to scale"),
        (PLAINTEXT | {"workers": {"args": ["a:b"], "autoscaling": SCALING | {"queues": []}}}, "list the queues"),
        (PLAINTEXT | {"workers": {"args": ["a:b"], "autoscaling": SCALING | {"minReplicas": 11}}}, "must not exceed"),
        ({"workers": {"args": ["a:b"], "autoscaling": SCALING}}, "tls.enabled: KEDA"),
        ({"existingSecret": "mine"}, "tls.enabled: the cluster's Secret exists already, so choose"),
        ({"tls": {"enabled": False, "secretName": "mine"}}, "remove one of the two"),
        ({part: {"serviceAccount": {"create": True, "name": "a"}} for part in ("nodes", "workers")}, "already creates"),
        ({"backup": {"enabled": True}}, "backup.existingClaim"),
        ({"image": {"tag": 2027013112000000001}}, "put that number in quotes"),
    ],
)
def test_values_that_cannot_work_are_refused(values: dict[str, Any], reason: str) -> None:
    with pytest.raises(AssertionError, match=reason):
        rendered(values)


@pytest.mark.parametrize("values", [{"existingSecret": "mine", "workers": {"args": ["mail:app"]}}, FEATURES])
def test_reusing_the_values_of_a_released_chart_gives_todays_defaults(tmp_path: Path, values: dict[str, Any]) -> None:
    chart = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(released_chart(tmp_path) / "values.yaml", chart)
    reused, fresh = rendered(values, chart, "--is-upgrade"), rendered(values, CHART, "--is-upgrade")
    assert reused.pop("Job")["spec"] == fresh.pop("Job")["spec"]
    assert reused == fresh


def test_released_values_are_obeyed_and_immutable_fields_stay(tmp_path: Path) -> None:
    shared = {"terminationGracePeriodSeconds": "20", "resources": None, "env": {"A": 1, "B": True}, "affinity": None}
    values = {
        "image": {"tag": 7, "pullSecrets": [{"name": "registry"}]},
        "nodes": shared | {"storage": {"size": 500_000, "className": "fast"}},
        "workers": shared | {"args": ["a:b", "--grace=1m"], "token": {"queues": None}},
    }
    old = rendered(values, released_chart(tmp_path), "--is-upgrade")
    new = rendered(values | {"commonLabels": {"team": "shop"}}, CHART, "--is-upgrade")
    assert all(one["metadata"]["labels"]["team"] == "shop" for one in new.values())
    assert old["Deployment"]["spec"]["template"]["spec"] == new["Deployment"]["spec"]["template"]["spec"]
    for kind in ("StatefulSet", "Deployment", "Service", "PodDisruptionBudget"):
        assert old[kind]["spec"] | {"template": None} == new[kind]["spec"] | {"template": None}


@pytest.mark.parametrize(("section", "kind"), [("nodes", "StatefulSet"), ("workers", "Deployment")])
def test_pods_can_be_customized(section: str, kind: str) -> None:
    extra = {"name": "extra"}
    given = {key: [extra] for key in ("sidecars", "initContainers", "volumes", "volumeMounts")} | {
        "serviceAccount": {"create": True, "automountToken": True},
        "priorityClassName": "high",
        "podLabels": {"team": "shop"},
        "zoneSpread": "required",
    }
    objects = rendered({section: given | ({"args": ["a:b"]} if section == "workers" else {})})
    template = objects[kind]["spec"]["template"]
    pod = template["spec"]
    for found in (pod["containers"], pod["initContainers"], pod["volumes"], pod["containers"][0]["volumeMounts"]):
        assert found[-1] == extra
    assert pod["serviceAccountName"] == objects["ServiceAccount"]["metadata"]["name"] == f"jobs-raftsched-{section}"
    assert (pod["automountServiceAccountToken"], pod["priorityClassName"]) == (True, "high")
    assert template["metadata"]["labels"]["team"] == "shop"
    (spread,) = pod["topologySpreadConstraints"]
    assert (spread["whenUnsatisfiable"], spread["labelSelector"]) == (
        "DoNotSchedule",
        objects[kind]["spec"]["selector"],
    )


@pytest.mark.parametrize(
    ("workers", "last_argument", "registers"),
    [
        ({"args": ["mail:app"]}, ["--grace=600s"], True),
        ({"args": ["mail:app"], "schedules": {"register": False}}, ["--grace=600s"], False),
        ({"args": ["--shell", "--queue=shell"]}, ["--grace=600s"], False),
        ({"args": ["--http=http://web/jobs", "--queue=web"]}, ["--grace=600s"], False),
        ({"command": ["python", "manage.py", "raftsched_worker"]}, ["--grace=600s"], True),
        ({"command": ["/app/mail"], "schedules": {"register": False}}, [], False),
        ({"command": ["/app/mail"], "schedules": {"command": ["/app/register"]}}, [], True),
    ],
)
def test_each_kind_of_worker_gets_only_options_that_it_has(
    workers: dict[str, Any], last_argument: list[str], registers: bool
) -> None:
    objects = rendered({"workers": workers | {"graceSeconds": 600}})
    pod = objects["Deployment"]["spec"]["template"]["spec"]
    assert (pod["containers"][0]["args"][-1:], pod["terminationGracePeriodSeconds"]) == (last_argument, 615)
    assert ("schedules" in objects) == registers


def test_schedules_are_registered_with_the_arguments_of_the_workers() -> None:
    (container,) = rendered({"workers": {"args": ["mail:app", "--reload"]}})["schedules"]["spec"]["containers"]
    assert container["command"] == ["raftsched", "worker", "mail:app", "--register-schedules"]


def test_the_application_registers_schedules_without_a_mounted_secret() -> None:
    pod = rendered(FEATURES)["schedules"]["spec"]
    mounted = {mount["name"] for mount in pod["containers"][0]["volumeMounts"]}
    assert mounted == {volume["name"] for volume in pod["volumes"] if "emptyDir" in volume}


@pytest.mark.parametrize(
    ("values", "options", "role"),
    [
        ({}, (), "application"),
        ({}, ("--is-upgrade",), "worker"),
        (PLAINTEXT | {"existingSecret": "mine"}, (), "worker"),
        ({"workers": {"args": ["--shell", "--queue=shell"]}}, (), "worker"),
        ({"workers": {"token": {"role": "application"}}}, ("--is-upgrade",), "application"),
    ],
)
def test_only_a_new_token_gets_the_role_application_unasked(
    values: dict[str, Any], options: tuple[str, ...], role: str
) -> None:
    (container,) = rendered(values, CHART, *options)["Job"]["spec"]["template"]["spec"]["containers"]
    assert f"--role={role}" in container["args"]


def places(schema: dict[str, Any], definitions: dict[str, Any], path: str = "") -> Iterator[tuple[str, set[str]]]:
    """Yields the path and the types of each value in the schema. A map gets the one key K."""
    schema = definitions.get(schema.get("$ref", "").rpartition("/")[2], schema)
    inner = schema.get("properties", {})
    if isinstance(schema.get("additionalProperties"), dict):
        inner = {"K": schema["additionalProperties"]}
    for key, one in inner.items():
        yield from places(one, definitions, f"{path}.{key}".lstrip("."))
    if "pattern" not in schema or re.search(schema["pattern"], "1"):
        types = schema.get("type", [])
        yield path, {types} if isinstance(types, str) else {*types}


@pytest.mark.parametrize("way", ["--values", "--set", "--set-string"])
def test_every_number_arrives_whole(way: str) -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())
    wanted = {"string"} if way == "--set-string" else {"integer", "number"}
    paths = [path for path, types in places(schema, schema["definitions"]) if types & wanted]
    assert {"image.tag", "commonLabels.K", "nodes.env.K", "nodes.storage.size"} <= {*paths}
    # The numbers ascend, so that minReplicas is below maxReplicas. They are far apart, since the chart adds to one.
    numbers = {path: 20_270_131 + 100 * place for place, path in enumerate(paths)}
    values = copy.deepcopy(FEATURES) | {"tls": {"enabled": True}}
    for section in ("nodes", "workers"):
        values.setdefault(section, {})["serviceAccount"] = {"create": True}
    given = {path.replace(".K", f".K{number}"): number for path, number in numbers.items()}
    if way == "--values":
        for path, number in given.items():
            *sections, key = path.split(".")
            functools.reduce(lambda section, name: section.setdefault(name, {}), sections, values)[key] = number
    options = [] if way == "--values" else [f"{way}={path}={number}" for path, number in given.items()]
    command = (tools("render") / "helm", "template", CHART, "--values=-", *options)
    text = "---\n".join(
        output_of(*command, f"--set=workers.autoscaling.enabled={scales}", input=json.dumps(values))
        for scales in ("true", "false")
    )
    assert re.findall(r".*\de\+\d.*", text) == []
    # The chart adds a node's pause before its stop.
    numbers["nodes.terminationGracePeriodSeconds"] += 10
    assert [path for path, number in numbers.items() if not re.search(rf"(?<!K){number}", text)] == []
    objects = json.dumps([*yaml.safe_load_all(text)])
    assert re.findall(r'"(?:K\d+|value|name|\w+Name)": \d+', objects) == []


def test_ending_a_hold_does_not_depend_on_helm_removing_a_key() -> None:
    held, free = (rendered({"nodes": {"hold": ids}})["ConfigMap"]["data"] for ids in ([1, 3], []))
    assert held["hold"] == "1 3"
    assert free == held | {"hold": ""}


def test_keda_owns_the_number_of_workers_down_to_zero() -> None:
    objects = rendered(PLAINTEXT | {"workers": {"args": ["a:b"], "autoscaling": SCALING | {"minReplicas": 0}}})
    assert "replicas" not in objects["Deployment"]["spec"]
    assert objects["ScaledObject"]["spec"]["minReplicaCount"] == 0


@pytest.mark.parametrize(
    ("tls", "modes", "keys"),
    [
        ({"enabled": False}, None, {}),
        ({"enabled": True}, "bearer,tls", {"ca": "ca.crt", "cert": "tls.crt", "key": "tls.key"}),
        ({"secretName": "tls"}, "bearer,tls", {"ca": "ca.crt", "cert": "tls.crt", "key": "tls.key"}),
    ],
)
def test_keda_trusts_the_ca_before_and_after_2_18(tls: dict[str, Any], modes: str | None, keys: dict[str, str]) -> None:
    """Up to 2.17, its scaler reads one mode from `authMode`. Later, it needs the mode `tls` and a key pair for a CA."""
    objects = rendered({"tls": tls, "workers": {"args": ["a:b"], "autoscaling": SCALING}})
    trigger = objects["ScaledObject"]["spec"]["triggers"][0]["metadata"]
    assert (trigger["authMode"], trigger.get("authModes")) == ("bearer", modes)
    given = objects["TriggerAuthentication"]["spec"]["secretTargetRef"]
    assert {one["parameter"]: one["key"] for one in given} == {"token": "viewer.token", **keys}


@pytest.mark.parametrize(("seconds", "total"), [(45, 55), ("45", 55), (0, 10), (None, 40)])
def test_a_node_pauses_before_it_stops_and_still_has_its_grace_period(seconds: int | str | None, total: int) -> None:
    pod = rendered({"nodes": {"terminationGracePeriodSeconds": seconds}})["StatefulSet"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"] == ["sleep", "10"]
    assert pod["terminationGracePeriodSeconds"] == total


@pytest.mark.parametrize(
    ("members", "down", "replicas", "is_refused"),
    [
        (3, set(), 3, False),
        (3, {3}, 3, False),
        (3, {2}, 3, True),
        (3, {1}, 5, True),
        (3, {1, 2}, 3, False),
        (5, {1}, 5, False),
        (5, {1, 5}, 5, False),
        (5, {1, 4}, 5, True),
        (5, set(), 3, True),
        (5, {4, 5}, 3, True),
    ],
)
def test_the_guard_keeps_a_majority(members: int, down: set[int], replicas: int, is_refused: bool) -> None:
    refusal = runpy.run_path(str(CHART / "files/guard.py"))["quorum_refusal"]
    voters = set(range(1, members + 1))
    assert bool(refusal(voters, voters, voters - down, "", replicas)) == is_refused


def test_the_guard_refuses_a_restart_beside_a_dead_link() -> None:
    refusal = runpy.run_path(str(CHART / "files/guard.py"))["quorum_refusal"]
    assert "The link is down." in refusal({1, 2, 3}, {1, 2, 3}, {1, 2, 3}, "The link is down.", 3)
    assert not refusal({1, 2, 3}, {1, 2, 3}, {1}, "The link is down.", 3)
