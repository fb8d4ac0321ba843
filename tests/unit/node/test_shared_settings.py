"""The status names the settings whose values would change with the leader."""

from dataclasses import replace
from pathlib import Path

from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.model.zones import database_version
from raftsched.node.config import NodeConfig
from raftsched.node.shared_settings import disagreements, shared_settings

CONFIG = NodeConfig(1, Path("data"), "127.0.0.1:7100", {1: "127.0.0.1:7100"})


def test_a_differing_setting_is_named_with_its_values() -> None:
    small = replace(CONFIG, retention=RetentionSettings(max_size=SizeBudget(5 << 20)))
    [warning] = disagreements({1: shared_settings(CONFIG), 2: shared_settings(small), 3: shared_settings(CONFIG)})
    assert "retention.max_size differs between the nodes (unset on node 1 and node 3; 5.0 MiB on node 2)" in warning


def test_own_settings_and_nodes_that_report_none_cause_no_warning() -> None:
    other = replace(CONFIG, data_dir=Path("other"), drain_grace_s=1)
    assert not [*disagreements({1: shared_settings(CONFIG), 2: shared_settings(other), 3: ""})]


def test_different_zone_data_is_named_and_a_node_that_does_not_report_it_is_left_out() -> None:
    own, release = shared_settings(CONFIG), database_version()
    earlier_node = "\n".join(line for line in own.splitlines() if release not in line)
    assert not [*disagreements({1: own, 2: earlier_node})]
    [warning] = disagreements({1: own, 2: earlier_node, 3: own.replace(release, "2025b")})
    assert f"time zone database differs between the nodes ({release} on node 1; 2025b on node 3)" in warning
