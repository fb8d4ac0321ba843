"""Tests the --http-* options of `raftsched node`, and the reading of token files."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.node.settings import SettingsError, combine, node_config, read_settings_file
from raftsched.node.config import NodeConfig
from raftsched.node.status_warnings import warnings_of

TOKEN = "Zm9v+YmFy/0123456789=="
PUBLIC = 'listen = "0.0.0.0:8100"\n'
WITH_TOKEN = 'write_token_file = "token"\n'
WITH_TLS = 'certificate = "token"\nkey = "token"\n'


def config_of(directory: Path, http: str, token: bytes = TOKEN.encode(), **options: Any) -> NodeConfig:
    (directory / "token").write_bytes(token)
    file = directory / "node.toml"
    file.write_text(f'node_id = 1\ndata_dir = "data"\nlisten = "127.0.0.1:7100"\n[http]\n{http}', encoding="utf-8")
    return node_config(combine({"http_hosts": (), **options}, read_settings_file(file)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("text", [TOKEN, f"{TOKEN}\n", f"# für Ops\r\n\r\n  {TOKEN} \r\n"])
def test_a_token_file_is_read_however_it_was_saved(tmp_path: Path, text: str, encoding: str) -> None:
    config = config_of(tmp_path, WITH_TOKEN, text.encode(encoding))
    assert config.http.write_token == TOKEN
    assert TOKEN not in repr(config)


@pytest.mark.parametrize("text", ["", "\n", "secret", f"{TOKEN}\n{TOKEN}", f"Bearer {TOKEN}", f"{TOKEN}é"])
def test_a_file_without_one_usable_token_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(SettingsError, match=r"http\.write_token_file.*certs secret") as caught:
        config_of(tmp_path, WITH_TOKEN, text.encode())
    assert TOKEN not in str(caught.value)


@pytest.mark.parametrize(
    ("http", "complaint"),
    [
        (PUBLIC, "needs TLS and a token"),
        (PUBLIC + WITH_TOKEN, r"needs TLS\."),
        (PUBLIC + WITH_TLS, "needs a token"),
        (PUBLIC + 'insecure = "false"', "true or false"),
        (WITH_TOKEN + 'read_token_file = "token"', "readers could make changes"),
        ('read_token_file = "missing"', "read_token_file is wrong: it must name a readable file: No such file"),
        ('key = "token"', "give both"),
        ('url = "https://example.com/jobs"', "without a path"),
        ('hosts = ["*"]', "not a host name"),
        ("port = 8100", "known are listen"),
    ],
)
def test_wrong_settings_are_named(tmp_path: Path, http: str, complaint: str) -> None:
    with pytest.raises(SettingsError, match=complaint):
        config_of(tmp_path, http)


def test_a_public_port_is_protected_or_warned_of(tmp_path: Path) -> None:
    assert warnings_of(config_of(tmp_path, PUBLIC + WITH_TLS + WITH_TOKEN)) == ()
    (warning,) = warnings_of(config_of(tmp_path, PUBLIC, http_insecure=True))
    assert "0.0.0.0:8100 and lacks TLS and a token" in warning


def test_names_are_spelled_as_browsers_send_them(tmp_path: Path) -> None:
    http = config_of(tmp_path, 'url = "HTTPS://A.example:443/"\nhosts = ["b.example:80, https://büro.example/"]').http
    assert (http.url, http.hosts) == ("https://a.example", ("b.example", "xn--bro-hoa.example"))


@pytest.mark.suite("long")
def test_clients_workers_and_commands_do_not_load_the_http_library() -> None:
    program = "import sys; from raftsched import Client, Worker; from raftsched.cli.main import main;"
    program += "main(['--help'], standalone_mode=False); sys.exit('aiohttp' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True, capture_output=True)
