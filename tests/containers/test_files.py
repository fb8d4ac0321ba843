"""The Dockerfile, the Compose file and the Helm chart pass their linters, and set up a protected cluster."""

from typing import Any

import pytest

from raftsched.cli.node.command import node
from raftsched.cli.node.variables import unknown_variables
from raftsched.common.version import VERSION
from raftsched.model.retention import INITIAL_BUDGET_PERCENT
from tests.containers.tools import CHART, DOCKERFILE, compose_services, instructions, output_of, rendered, tools

FULL = {"tls": {"secretName": "certificate"}, "workers": {"args": ["mail:app"]}}


def pod(workload: dict[str, Any]) -> dict[str, Any]:
    return workload["spec"]["template"]["spec"]


def variables(workload: dict[str, Any]) -> dict[str, str]:
    return {one["name"]: one.get("value", "") for one in pod(workload)["containers"][0]["env"]}


def test_hadolint_and_helm_find_nothing() -> None:
    assert output_of(tools("hadolint") / "hadolint", DOCKERFILE) == ""
    assert "0 chart(s) failed" in output_of(tools("render") / "helm", "lint", "--strict", CHART)


def test_every_service_runs_the_image_of_this_release() -> None:
    assert {service["image"] for service in compose_services().values()} == {f"localhost/raftsched:{VERSION}"}


def test_a_node_knows_every_variable_that_it_is_given() -> None:
    image = dict(pair.split("=") for pair in instructions("ENV")[0].split())
    charts = (variables(rendered(values)["StatefulSet"]) for values in ({}, FULL, {"tls": {"enabled": False}}))
    for given in (compose_services()["node-1"]["environment"], *charts):
        assert list(unknown_variables(image | given, node)) == []
        assert given["RAFTSCHED_AUTH_ENFORCE"] == "true"
        assert given["RAFTSCHED_CLUSTER_SECRET_FILE"]


def test_nodes_listen_on_ipv6_too() -> None:
    image = dict(pair.split("=") for pair in instructions("ENV")[0].split())
    for given in (compose_services()["node-1"]["environment"], variables(rendered({})["StatefulSet"])):
        settings = image | given
        assert (settings["RAFTSCHED_LISTEN"], settings["RAFTSCHED_HTTP_LISTEN"]) == ("[::]:7100", "[::]:8100")


def test_the_chart_sets_a_size_budget_that_only_a_new_cluster_adopts() -> None:
    given = variables(rendered(FULL)["StatefulSet"])
    assert given["RAFTSCHED_RETENTION_INITIAL_MAX_SIZE"] == f"{INITIAL_BUDGET_PERCENT}%"
    assert "RAFTSCHED_RETENTION_MAX_SIZE" not in given


def test_a_worker_gets_its_own_token_and_no_other_secret() -> None:
    volumes = pod(rendered(FULL)["Deployment"])["volumes"]
    keys = [item["key"] for volume in volumes if "secret" in volume for item in volume["secret"]["items"]]
    assert keys == ["worker.token", "ca.crt"]
    assert "node-secrets" not in [volume["source"] for volume in compose_services()["worker"]["volumes"]]


def test_values_override_the_charts_variables_and_its_secret() -> None:
    env = {"RAFTSCHED_AUTH_ENFORCE": False, "RAFTSCHED_RETENTION_MAX_EXECUTIONS": 5_000_000}
    objects = rendered(FULL | {"existingSecret": "mine", "nodes": {"replicas": 5, "env": env}})
    given = variables(objects["StatefulSet"])
    assert [given[name] for name in env] == ["false", "5000000"]
    assert given["RAFTSCHED_PEERS"].split()[4:] == [
        "5=jobs-raftsched-5.jobs-raftsched-nodes.shop.svc.cluster.local:7100"
    ]
    assert "Secret" not in objects


def test_too_few_replicas_for_a_rolling_update_are_refused() -> None:
    with pytest.raises(AssertionError, match="nodes/replicas"):
        rendered({"nodes": {"replicas": 1}})
