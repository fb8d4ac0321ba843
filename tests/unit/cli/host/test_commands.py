"""A host joins a protected cluster with `host add` and `host install`, and can touch only its own jobs."""

import json
import shlex
import shutil
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.host.host_file import HostFile
from raftsched.cli.host.service import Service
from raftsched.cli.local.cluster import ProtectedCluster
from raftsched.cli.main import main
from raftsched.cli.setup.directory import ADMIN, ClusterDirectory
from raftsched.client import SyncClient, TlsFiles, errors
from raftsched.common.system import Account, own_account
from tests.cluster.processes import free_ports
from tests.waiting import DEADLINE_S, until


class Site:
    """A protected cluster, and its admin's command line."""

    def __init__(self, files: ClusterDirectory, node: str) -> None:
        self.files, self.node = files, node

    def admin(self, *arguments: object) -> Result:
        variables = {"NODES": self.node, "TLS_AUTHORITY": str(self.files.authority), "TOKEN": self.files.token(ADMIN)}
        return CliRunner().invoke(
            main, [*map(str, arguments)], env={f"RAFTSCHED_{name}": value for name, value in variables.items()}
        )

    def add(self, name: str, file: Path, *options: str) -> str:
        """Returns the host's token."""
        done = self.admin("host", "add", name, "--output", file, *options)
        assert done.exit_code == 0, done.output
        token = json.loads(file.read_text())["token"]
        assert token not in done.output
        return token

    def client(self, token: str = "") -> SyncClient:
        credentials = TlsFiles(self.files.authority)
        return SyncClient(
            [self.node], credentials=credentials, token=token or self.files.token(ADMIN), timeout_s=DEADLINE_S
        )


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    files, node = ClusterDirectory(tmp_path_factory.mktemp("site")), f"127.0.0.1:{free_ports(1)[0]}"
    assert CliRunner().invoke(main, ["cluster", "init", str(files.path), node]).exit_code == 0
    with ProtectedCluster(files) as cluster:
        cluster.start_nodes()
        cluster.wait_for(cluster.serving, DEADLINE_S, "the start of the node")
        yield Site(files, node)


def install(file: Path, root: Path) -> Result:
    return CliRunner().invoke(main, ["host", "install", str(file), "--root", str(root), "--json"])


def installed(file: Path, root: Path) -> Any:
    done = install(file, root)
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


@pytest.mark.suite("long")
def test_a_host_runs_its_jobs_with_its_secrets_and_no_other_host_reads_them(site: Site, tmp_path: Path) -> None:
    site.add("db1", tmp_path / "db1.host")
    written = installed(tmp_path / "db1.host", tmp_path)
    private = [tmp_path / "db1.host", *Path(written["secrets"]).parent.iterdir()]
    assert all(stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600) for path in private)
    Path(written["user_secrets"], f"{own_account().name}.env").write_text("PGPASSWORD=hunter2\n")
    Path(written["secrets"]).write_text("PGPASSWORD=shared\nPGPORT=5432\nPLACE=file\n")
    payload = {"command": "echo $PGPASSWORD ${#PGPASSWORD} $PGPORT $PLACE", "env": {"PLACE": "payload"}}
    with subprocess.Popen(shlex.split(written["command"]), stderr=subprocess.PIPE) as worker, site.client() as admin:
        try:
            # Concurrent claims share a call, which the role must allow too.
            jobs = [admin.create("shell.run", queue="db1", payload=payload, at_most_once=True) for _ in range(3)]
            for job in jobs:
                until(lambda job=job: [one.state for one in admin.executions(job.id)] == ["SUCCEEDED"], "the success")
            (execution,) = admin.executions(jobs[0].id)
            assert admin.get_result(execution.id) == b"*** 7 5432 payload\n"
            assert [one.name for one in admin.workers()] == ["db1"]
        finally:
            worker.terminate()
        assert b"hunter2" not in worker.communicate(timeout=DEADLINE_S)[1]
    with site.client(site.add("web1", tmp_path / "web1.host")) as other:
        assert other.who_am_i().grant.queues == ("web1",)
        with pytest.raises(errors.PermissionDenied):
            other.get_result(execution.id)


def test_both_commands_can_be_repeated_and_rotate_the_token(site: Site, tmp_path: Path) -> None:
    file, old_file = tmp_path / "db2.host", tmp_path / "old.host"
    first = site.add("db2", file)
    assert site.add("db2", file) == first
    assert site.admin("host", "add", "db2", "--output", old_file).exit_code == 4
    assert site.admin("host", "add", "db3", "--output", file).exit_code == 4
    assert list(tmp_path.iterdir()) == [file]
    shutil.copy(file, old_file)
    secrets = Path(installed(file, tmp_path)["secrets"])
    secrets.write_text("A=b\n")
    assert site.add("db2", file, "--replace") != first
    assert installed(old_file, tmp_path)["checked"]
    assert site.admin("host", "add", "db2", "--output", old_file).exit_code == 4
    last = site.add("db2", file, "--replace", "--overlap=0s")
    installed(file, tmp_path)
    assert "refuses the file's token" in install(old_file, tmp_path).output
    assert (secrets.read_text(), secrets.with_name("token").read_text()) == ("A=b\n", f"{last}\n")


def test_a_bad_line_of_secrets_is_a_warning(site: Site, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    site.add("db4", file := tmp_path / "db4.host")
    Path(installed(file, tmp_path)["secrets"]).write_text("A=b\na typo\n")
    done = install(file, tmp_path)
    assert (done.exit_code, "secrets.env: line 2" in caplog.text) == (0, True)


@pytest.mark.suite("long")
@pytest.mark.skipif(own_account().uid != 0, reason="only root can give files away")
def test_another_user_gets_the_session_records_but_not_the_target_of_a_link(tmp_path: Path) -> None:
    (record := tmp_path / "var/lib/raftsched-host/sessions/record").mkdir(parents=True)
    (record / "link").symlink_to(tmp_path)
    Service(HostFile("db1", ["db1"], ["a:1"], "token"), tmp_path).write(Account("other", 4321, 4321, "/"))
    assert [path.stat().st_uid for path in (record, record.parent, tmp_path)] == [4321, 4321, 0]


@pytest.mark.parametrize(
    "change", [{"token": ["canary"]}, {"name": "A b"}, {"nodes": []}, {"key": "canary"}, {"queues": "db1"}]
)
def test_a_damaged_file_installs_nothing(tmp_path: Path, change: dict[str, object]) -> None:
    document = {"name": "db1", "queues": ["db1"], "nodes": ["127.0.0.1:1"], "token": "canary"} | change
    (tmp_path / "file").write_text(json.dumps(document))
    done = install(tmp_path / "file", tmp_path / "root")
    assert (done.exit_code, "canary" in done.output, (tmp_path / "root").exists()) == (2, False, False)


def test_the_unit_spares_running_commands_and_quotes_its_paths(tmp_path: Path) -> None:
    service = Service(HostFile("db1", ["db1"], ["127.0.0.1:1"], "token"), tmp_path / "100% $a")
    service.write(own_account())
    unit = service.unit.read_text()
    assert "KillMode=process\n" in unit
    assert "--drain-in-background\n" in unit
    assert f'"--state-dir={tmp_path}/100%% $$a/var/lib/raftsched-host"' in unit
    assert service.installed_user() == own_account().name


def test_hosts_lists_the_namespace_of_its_token(site: Site) -> None:
    with site.client() as admin:
        admin.create("h", name="report", cron="@yearly", namespace="team")
    created = site.admin("token", "create", "--role", "viewer", "--namespace", "team", "--json", "team-viewer")
    token = json.loads(created.stdout)["token"]
    variables = {"NODES": site.node, "TLS_AUTHORITY": str(site.files.authority), "TOKEN": token}
    done = CliRunner().invoke(
        main, ["hosts", "--json"], env={f"RAFTSCHED_{name}": value for name, value in variables.items()}
    )
    assert [one["job_name"] for one in json.loads(done.stdout)["jobs"]] == ["report"]
