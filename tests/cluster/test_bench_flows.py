"""bench.flows runs its loads at a small size on every system, and its result becomes the manual's table."""

import json
from pathlib import Path

import pytest

from bench import page
from bench.flows.__main__ import COMPARED, main, parse
from raftsched.common.version import VERSION
from tests.released.releases import PREVIOUS


def test_three_systems_run_the_loads_and_fill_the_table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    out = tmp_path / "flows.json"
    assert main([f"--release={PREVIOUS}", "--scale=0.01", "--rounds=1", f"--out={out}"]) == 0
    result = json.loads(out.read_text())
    own, earlier, dbos = (result["systems"][name]["medians"] for name in ("raftsched", "release", "dbos"))
    assert earlier.keys() == own.keys()
    assert dbos.keys() == {name for name in own if "_rounds_" not in name} > set(COMPARED)
    assert result["ratios"]["children_s"] == round(own["children_s"] / earlier["children_s"], 3)

    monkeypatch.setattr(page, "RESULTS", tmp_path)
    lines = page.flows().splitlines()
    assert lines[0].startswith(f"| Load | raftsched {VERSION} | raftsched {PREVIOUS} | DBOS ")
    times = " | ".join(page.number(medians["steps_s"]) for medians in (own, earlier, dbos))
    assert f"| 10 steps in sequence, in s | {times} |" in lines
    last_rounds = " | ".join(page.number(medians["last_rounds_cpu_ms"]) for medians in (own, earlier))
    assert f"| the same in the last tenth | {last_rounds} |  |" in lines


def test_a_release_is_found_by_its_commit() -> None:
    assert str(parse(["--release=2b24f3317"]).release) == "2.0.0"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--publish --scale=0.5", "--publish needs the full comparison"),
        ("--publish --without-dbos", "--publish needs the full comparison"),
        ("--release=73", "neither the version or commit of a release"),
        ("--children-rounds=3", "--children-rounds must be from 1 to --rounds"),
        ("--scale=2", "--scale must be above 0 and at most 1"),
    ],
)
def test_bad_options_are_refused(options: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parse(options.split())
    assert message in capsys.readouterr().err
