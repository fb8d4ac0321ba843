"""A node starts only if `cluster status` would call it protected, or if it has `insecure`."""

from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.node import command as node_command
from raftsched.cli.node.data_directory import claimed
from raftsched.cli.setup.addresses import parse_nodes
from raftsched.cli.setup.directory import ClusterDirectory, Plan
from raftsched.store.environment import Store
from raftsched.store.meta import meta_keys
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, ACCESS_MODE_OBSERVE, ACCESS_MODE_OPEN

SECRET = "--cluster-secret-file=node-1/cluster.secret"
ROLES = "--auth-enforce"
PUBLIC = "--listen=0.0.0.0:7100 --peer=1=10.0.0.1:7100"
TLS = "--tls-certificate=node-1/node-1.pem --tls-key=node-1/node-1.key --tls-authority=node-1/authority.pem"
ANY_CLIENT = "--no-tls-require-client-certificate"


@pytest.fixture(autouse=True)
def _files_of_a_cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """No node opens a port: one that passes the check exits with 0."""
    monkeypatch.setattr(node_command, "_run", lambda _config: None)
    monkeypatch.setattr(node_command, "configure_logging", lambda *_, **__: None)
    monkeypatch.chdir(tmp_path)
    ClusterDirectory(tmp_path).create(Plan(parse_nodes(["10.0.0.1"]), "default", ["default"]))
    Path("optional.secret").write_text(Path("node-1/cluster.secret").read_text() + "none\n")


def start(options: str = "", **variables: str) -> Result:
    words = ["node", "--id=1", "--data=data", "--listen=127.0.0.1:7100", *options.split()]
    return CliRunner().invoke(main, words, env=variables)


@pytest.mark.parametrize(
    ("options", "gap", "setting"),
    [
        ("", "The peer port of node 1 admits anyone", "cluster_secret_file"),
        (ROLES, "The peer port", "cluster_secret_file"),
        (f"{ROLES} --cluster-secret-file=optional.secret", "The peer port", "without the line none"),
        (SECRET, "at the client port of node 1 and at the HTTP port", "auth.enforce"),
        (f"{TLS} {ANY_CLIENT}", "at the client port of node 1.", "auth.enforce"),
        (f"{TLS} --http-insecure", "at the HTTP port", "auth.enforce"),
        (f"{SECRET} {ROLES} {PUBLIC}", "the client port of node 1 unencrypted", "[tls]"),
        (f"{SECRET} {ROLES} --http-listen=0.0.0.0:8100 --http-insecure", "HTTP port of node 1 unencrypted", "[http]"),
    ],
)
def test_each_gap_is_refused_before_anything_is_written(options: str, gap: str, setting: str) -> None:
    result = start(options)
    assert (result.exit_code, Path("data").exists()) == (2, False)
    text = " ".join(result.stderr.split())
    assert [part for part in (gap, setting, "raftsched cluster init", "--insecure") if part not in text] == []
    assert start(f"{options} --insecure").exit_code == 0


@pytest.mark.parametrize(
    "options",
    [
        f"{SECRET} {ROLES}",
        f"{PUBLIC} {TLS}",
        f"{PUBLIC} {TLS} {ANY_CLIENT} {ROLES} --cluster-secret-file=optional.secret",
        f"{PUBLIC} --config=node-1/node.toml",
    ],
)
def test_a_protected_node_starts(options: str) -> None:
    result = start(options)
    assert result.exit_code == 0, result.output


def test_insecure_is_a_setting_like_any_other() -> None:
    Path("open.toml").write_text("insecure = true")
    assert start("--config=open.toml").exit_code == 0
    assert start(RAFTSCHED_INSECURE="true").exit_code == 0
    assert start("--config=open.toml", RAFTSCHED_INSECURE="false").exit_code == 2
    assert start("--no-insecure", RAFTSCHED_INSECURE="true").exit_code == 2


@pytest.mark.parametrize(
    ("mode", "options", "exit_code"),
    [
        (ACCESS_MODE_ENFORCE, SECRET, 0),
        (ACCESS_MODE_ENFORCE, "", 2),
        (ACCESS_MODE_OBSERVE, SECRET, 2),
        (ACCESS_MODE_OPEN, SECRET, 2),
    ],
)
def test_a_stored_mode_that_enforces_roles_counts(mode: int, options: str, exit_code: int) -> None:
    with claimed(Path("data"), 1, "raftsched"), closing(Store(Path("data/state"))) as store:
        store.put(store.tables.meta, meta_keys.META_ACCESS_MODE, bytes((mode,)))
        store.commit()
    result = start(options)
    assert result.exit_code == exit_code, result.output
    assert ("auth.enforce" in result.stderr) == (mode != ACCESS_MODE_ENFORCE)
