"""`raftsched cluster init` writes files that nodes and shells can read, and refuses what could not form a cluster."""

import stat
import subprocess
from pathlib import Path

import pytest
from cryptography import x509

from raftsched.cli.node.initial_tokens import read_initial_tokens
from raftsched.cli.node.settings import node_config, read_settings_file
from raftsched.cli.setup.directory import ClusterDirectory
from raftsched.model import grants
from tests.cluster.commands import command


def contents(directory: Path) -> dict[Path, bytes]:
    return {file.relative_to(directory): file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def test_each_node_gets_a_directory_that_works_by_itself(tmp_path: Path) -> None:
    hosts = ("10.0.0.1", "Node-2.example.org:7200", "[fd00::3]")
    written = command("cluster", "init", tmp_path / "new", *hosts, "--namespace=shop", "--queue=mail", "--json")
    peers = {1: "10.0.0.1:7100", 2: "node-2.example.org:7200", 3: "[fd00::3]:7100"}
    assert {node["id"]: node["address"] for node in written.document["nodes"]} == peers
    files = ClusterDirectory(tmp_path / "new")
    for number, listen in ((1, "0.0.0.0:7100"), (2, "0.0.0.0:7200"), (3, "[::]:7100")):
        machine = files.settings_file(number).parent.rename(tmp_path / f"machine-{number}")
        config = node_config(read_settings_file(machine / "node.toml"))
        assert (config.listen, config.peers, config.data_dir) == (listen, peers, Path("/var/lib/raftsched"))
        assert config.auth.enforce
        assert (config.retention.initial_max_size.percent, config.retention.max_size) == (50, None)
        assert {config.tls.key.parent, config.http.key.parent, config.cluster_secret_file.parent} == {machine}
        assert [
            (grants.role_name(one.grant.role), one.grant.namespace, one.grant.queues, one.token_sha256)
            for one in config.auth.initial_grants
        ] == [
            ("admin", "", ["*"], grants.token_hash(files.token("admin"))),
            ("application", "shop", ["mail"], grants.token_hash(files.token("application"))),
            ("worker", "shop", ["mail"], grants.token_hash(files.token("workers"))),
        ]


def test_every_certificate_names_the_shared_hosts(tmp_path: Path) -> None:
    command("cluster", "init", tmp_path, "a", "b", "--host=Jobs.example.org", "--host=A")
    for node, hosts in (("node-1", ["a", "jobs.example.org"]), ("node-2", ["b", "jobs.example.org", "a"])):
        certificate = x509.load_pem_x509_certificate((tmp_path / node / f"{node}.pem").read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert [name.value for name in names] == hosts


def test_secrets_are_private_and_each_token_is_in_one_file(tmp_path: Path) -> None:
    output = command("cluster", "init", tmp_path).output
    written = contents(tmp_path)
    shared = [file for file in written if stat.S_IMODE((tmp_path / file).stat().st_mode) != 0o600]
    assert {file.suffix if file.suffix == ".pem" else file.name for file in shared} == {".pem", "node.toml"}
    assert [file for file in written if file.name == "authority.key"] == [Path("certs/authority.key")]
    for name in ("admin", "application", "workers"):
        token = ClusterDirectory(tmp_path).token(name)
        assert token not in output
        assert [file for file, content in written.items() if token.encode() in content] == [Path(f"{name}.env")]


@pytest.mark.parametrize("name", ["plain", "Ann's #1; é"])
def test_a_shell_reads_the_environment_files(tmp_path: Path, name: str) -> None:
    command("cluster", "init", tmp_path / name, "--ca-path=/etc/ca.pem")
    files = ClusterDirectory(tmp_path / name)
    for reader, ca_file in (("admin", files.authority), ("workers", "/etc/ca.pem")):
        script = ["sh", "-c", 'set -a; . "$0"; env | grep ^RAFTSCHED_', files.environment_file(reader)]
        lines = subprocess.run(script, env={}, capture_output=True, text=True, check=True).stdout.splitlines()
        assert sorted(lines) == [
            "RAFTSCHED_NODES=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103",
            f"RAFTSCHED_TLS_AUTHORITY={ca_file}",
            f"RAFTSCHED_TOKEN={files.token(reader)}",
        ]
    # Docker takes each line literally.
    assert files.environment_file("workers").read_text().splitlines() == sorted(lines)


@pytest.mark.parametrize("taken", ["certs", "workers.env", "node-3"])
def test_nothing_is_overwritten(tmp_path: Path, taken: str) -> None:
    (tmp_path / taken).symlink_to("elsewhere")
    assert f"already has {taken}" in command("cluster", "init", tmp_path, exit_code=1).output
    assert [file.name for file in tmp_path.iterdir()] == [taken]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["a", "A"], "nodes 1 and 2 would both use a:7100"),
        (["a:7100", "a:8100"], "both use a:8100"),
        (["localhost:7100", "127.0.0.1:17100"], "both use 127.0.0.1:17100"),
        (["127.0.0.1", "10.0.0.2"], "cannot reach a loopback address"),
        (["0.0.0.0"], "nobody can connect"),
        (["a:65000"], "a port up to 64535"),
        (["https://a"], "is a URL"),
        (["fd00::3"], "in brackets"),
        (["10.0.0.1", "10.0.0.256"], "is not an IP address"),
        ([""], "give each node's HOST"),
        (["--queue=Mail"], "--queue: "),
        (["--namespace=a b"], "--namespace: "),
        (["--ca-path=ca.pem"], "must be absolute"),
        (["--host=jobs.example.org:7100"], "--host: "),
    ],
)
def test_bad_input_writes_nothing(tmp_path: Path, arguments: list[str], message: str) -> None:
    assert message in command("cluster", "init", tmp_path, *arguments, exit_code=2).output
    assert list(tmp_path.iterdir()) == []


ADMIN = f'[ann]\nrole = "admin"\nsha256 = "{"a" * 64}"\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "one token needs"),
        (ADMIN + 'namespace = "shop"', "one token needs"),
        (ADMIN + 'namespace = ""', r"\[ann\] namespace"),
        (ADMIN + "queues = []", r"\[ann\] queues"),
        (ADMIN + 'queue = "mail"', "no other keys"),
        (ADMIN + ADMIN.replace("ann", "bob"), "the same sha256"),
        (ADMIN.replace("ann", "node-admin"), "reserved"),
        (ADMIN.replace('"admin"', '"root"'), "must be one of"),
        (ADMIN.replace("aaaa", "rst_"), "SHA-256"),
        ("rst_secret", "not TOML"),
    ],
)
def test_a_wrong_file_of_initial_tokens_is_refused(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "tokens.toml").write_text(text)
    with pytest.raises(ValueError, match=message) as raised:
        read_initial_tokens(tmp_path / "tokens.toml")
    assert "rst_" not in str(raised.value)


def test_dev_refuses_a_directory_that_it_cannot_run_as_asked(tmp_path: Path) -> None:
    command("cluster", "init", tmp_path / "remote", "10.0.0.1")
    assert "other machines" in command("dev", "--data", tmp_path / "remote", exit_code=2).output
    command("cluster", "init", tmp_path / "local")
    assert "7101, 7102, 7103" in command("dev", "--data", tmp_path / "local", "--nodes=5", exit_code=2).output
    (tmp_path / "open" / "node-1").mkdir(parents=True)
    assert "has an open cluster" in command("dev", "--data", tmp_path / "open", "--protected", exit_code=2).output
