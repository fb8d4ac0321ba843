"""Every reader of a token or secret takes UTF-8, and refuses any other file by name."""

from pathlib import Path

import pytest

from raftsched.cli.host.host_file import read_host_file
from raftsched.cli.node.http_options import read_token
from raftsched.cli.node.initial_tokens import read_initial_tokens
from raftsched.cli.node.settings import SettingsError, combine, node_config, read_settings_file
from raftsched.cli.printing.exit_codes import Failure
from raftsched.cli.setup.directory import ClusterDirectory
from raftsched.client import InvalidField
from raftsched.client.transport.token import TokenSource
from raftsched.node.credentials.cluster_secret import read_secrets

SECRET = "s3cret-" * 5


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("comment", ["", "# since May", "#comment", "#für 上海", "#" * 40, "#" + "-" * 40])
@pytest.mark.parametrize("secret", [SECRET, f"{SECRET}#1"])
def test_encodings_and_comments(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str, comment: str, secret: str
) -> None:
    file = tmp_path / "token"
    file.write_bytes(f"{comment}\r\n{secret}\r\n".encode(encoding))
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))
    assert TokenSource().metadata() == (("authorization", f"Bearer {secret}"),)
    assert read_token(file) == secret
    assert read_secrets(file.read_bytes()) == (secret,)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"])
def test_another_encoding_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    directory = ClusterDirectory(tmp_path)
    file = directory.environment_file("admin")
    file.write_bytes(f"# für Ops\r\n{SECRET}\r\n".encode(encoding))
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))

    def settings(text: str) -> object:
        (tmp_path / "node.toml").write_text(f"node_id = 1\ndata_dir = 'data'\nlisten = '127.0.0.1:7100'\n{text}")
        return node_config(combine({"http_hosts": ()}, read_settings_file(tmp_path / "node.toml")))

    for read in (
        TokenSource,
        lambda: read_token(file),
        lambda: read_initial_tokens(file),
        lambda: directory.token("admin"),
        lambda: read_host_file(file.read_bytes(), str(file)),
        lambda: read_settings_file(file),
        lambda: settings(f"cluster_secret_file = '{file}'"),
        lambda: settings(f"[alerts.smtp]\nserver = 'a:25'\nsender = 'a@example.com'\npassword_file = '{file}'"),
    ):
        with pytest.raises((ValueError, InvalidField, Failure, SettingsError), match="save as UTF-8") as caught:
            read()
        assert str(file) in str(caught.value)
        assert "s3cret" not in str(caught.value).replace("\0", "")


def test_a_secret_may_begin_like_a_comment(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "token"
    file.write_text(f"# since May\n#{SECRET}\n")
    assert (read_token(file), read_secrets(file.read_bytes())) == (f"#{SECRET}", (f"#{SECRET}",))
    assert not caplog.text
    assert read_secrets(f"{SECRET}\n#{SECRET}".encode()) == (SECRET, f"#{SECRET}")
    assert "line 2 of the cluster secret file is a secret" in caplog.text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line", ["export RAFTSCHED_TOKEN=new", "  RAFTSCHED_TOKEN='new'", "RAFTSCHED_TOKEN=new # May"])
def test_the_last_token_of_an_environment_file_counts(tmp_path: Path, encoding: str, line: str) -> None:
    files = ClusterDirectory(tmp_path)
    text = f"RAFTSCHED_TOKEN=old\r\n{line}\r\n#RAFTSCHED_TOKEN=older\r\n"
    files.environment_file("admin").write_bytes(text.encode(encoding))
    assert files.token("admin") == "new"
