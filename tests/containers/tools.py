"""Runs helm, docker-compose and hadolint on the container files, and parses the Dockerfile."""

import functools
import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.programs import require_program
from tests.released.releases import PREVIOUS, Released

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "cluster/helm/raftsched"
DOCKERFILE = ROOT / "cluster/image/Dockerfile"


def output_of(*command: object, **options: Any) -> str:
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}\n{done.stderr}"
    return done.stdout


@functools.cache
def tools(name: str) -> Path:
    """Installs a tool set of .ci/container-tools if needed, and returns its directory of programs."""
    if name != "hadolint":
        require_program("micromamba", advice="get it from conda-forge")
    return Path(output_of(ROOT / ".ci/container-tools", name).strip())


def released_chart(directory: Path, release: Released = PREVIOUS) -> Path:
    return released_tree(directory, str(CHART.relative_to(ROOT)), release)


def released_tree(directory: Path, path: str = "", release: Released = PREVIOUS) -> Path:
    """Extracts a directory of the release into `directory`. Skips the test if git's history lacks it."""
    git, tree = require_program("git"), f"{release.commit}:{path}"
    if subprocess.run([git, "cat-file", "-e", tree], cwd=ROOT, check=False).returncode:
        pytest.skip("the release comes from git's history, which is missing or shallow")
    output_of(git, "archive", "--prefix=released/", f"--output={directory}/released.tar", tree, cwd=ROOT)
    output_of("tar", "--extract", "--file=released.tar", cwd=directory)
    return directory / "released"


def rendered(values: Mapping[str, Any], chart: Path = CHART, *options: str) -> dict[str, Any]:
    """Renders the chart, and returns its objects by kind.

    The headless Service has the key "Nodes", and the Secret with the generated certificates "Certificates". A hook's
    pod has the name of its component, such as "guard".
    """

    def key(one: dict[str, Any]) -> str:
        if one["kind"] == "Pod":
            return one["metadata"]["labels"]["app.kubernetes.io/component"]
        if one["metadata"]["name"].endswith("-generated-tls"):
            return "Certificates"
        return "Nodes" if one.get("spec", {}).get("clusterIP") else one["kind"]

    command = (tools("render") / "helm", "template", "jobs", chart, "--namespace=shop", "--values=-", *options)
    return {key(one): one for one in yaml.safe_load_all(output_of(*command, input=json.dumps(values))) if one}


def compose_services() -> dict[str, Any]:
    file = ROOT / "cluster/compose/compose.yaml"
    command = (tools("render") / "docker-compose", f"--file={file}", "--profile=worker", "config", "--format=json")
    return json.loads(output_of(*command))["services"]


def instructions(word: str) -> list[str]:
    """Returns the arguments of each Dockerfile instruction that begins with `word`, such as COPY."""
    lines = DOCKERFILE.read_text().replace("\\\n", " ").splitlines()
    return [line.removeprefix(word).strip() for line in lines if line.startswith(f"{word} ")]
