"""Each key of a node's file has a variable, and other RAFTSCHED_ variables get a warning."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.node import command as node_command
from raftsched.cli.node.settings import VARIABLES
from raftsched.node.config import NodeConfig


@pytest.fixture(autouse=True)
def started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[NodeConfig]:
    configs: list[NodeConfig] = []
    monkeypatch.setattr(node_command, "_run", configs.append)
    monkeypatch.setattr(node_command, "configure_logging", lambda *_, **__: None)
    monkeypatch.chdir(tmp_path)
    return configs


def run(*arguments: str, **variables: str) -> Result:
    variables = {"NODE_ID": "1", "DATA_DIR": "data", "LISTEN": "127.0.0.1:7100", "INSECURE": "true", **variables}
    return CliRunner().invoke(main, ["node", *arguments], env={f"RAFTSCHED_{k}": v for k, v in variables.items()})


def test_variables_of_every_kind_override_single_keys_of_the_file(started: list[NodeConfig]) -> None:
    Path("etc").mkdir()
    Path("etc/node.toml").write_text(
        'drain_grace = "1s"\n[retention]\nmax_age = "1d"\naudit_records = 7000\n[alerts.smtp]\nserver = "mail:25"\n'
    )
    Path("password").write_text("secret\n")
    result = run(
        "--config=etc/node.toml",
        "--allow-webhook=https://option.example",
        DRAIN_GRACE="30s",
        LOG_KEEP_ENTRIES="100",
        DISK_RESERVE="",
        ROUTES="2=a:1, 3=b:2",
        NEW_CLUSTER="false",
        RETENTION_MAX_AGE="2h",
        ALERTS_ALLOW_WEBHOOKS="https://variable.example",
        ALERTS_ALLOW_EMAILS="a@example.com b@example.com",
        ALERTS_SMTP_SENDER="jobs@example.com",
        ALERTS_SMTP_USER="12345",
        ALERTS_SMTP_PASSWORD_FILE="password",
    )
    assert result.exit_code == 0, result.output
    (config,) = started
    assert (config.drain_grace_s, config.log_keep_entries, config.disk_reserve_bytes) == (30, 100, None)
    assert (config.routes, config.new_cluster) == ({2: "a:1", 3: "b:2"}, False)
    assert (config.retention.age_ms, config.retention.audit_records) == (7_200_000, 7_000)
    assert config.alerts.allow_webhooks == ("https://option.example",)
    assert config.alerts.allow_emails == ("a@example.com", "b@example.com")
    smtp = config.alerts.smtp
    assert smtp is not None
    assert (smtp.server, smtp.user, smtp.password) == ("mail:25", "12345", "secret")


@pytest.mark.parametrize(
    "name", ["STARTED_AFTER", "DRAIN_GRACE", "LOG_KEEP_ENTRIES", "DISK_RESERVE", "VERIFY_EVERY", "UPGRADE_ALARM_AFTER"]
)
def test_an_invalid_tuning_variable_stops_the_node(name: str, started: list[NodeConfig]) -> None:
    result = run(**{name: "?"})
    assert (result.exit_code, started) == (2, [])
    assert f"RAFTSCHED_{name}" in result.output


@pytest.mark.parametrize(
    "name",
    [
        "TLS_REQUIRE_CLIENT_CERTIFICATE",
        "AUTH_ENFORCE",
        "INSECURE",
        "CLUSTER_SECRET_FILE",
        "RETENTION_MAX_AGE",
        "ALERTS_PROXY",
        "ALERTS_ALLOW_EMAILS",
        "ROUTES",
    ],
)
def test_any_other_invalid_variable_stops_the_node(name: str) -> None:
    assert run(**{name: "?"}).exit_code == 2


def test_every_option_corresponds_to_a_key_with_a_variable() -> None:
    other_names = {"config_file", "session_ttl_ms", "allow_webhooks", "alert_secrets_dir"}
    names = {f"RAFTSCHED_{one.name}".upper() for one in node_command.node.params if one.name not in other_names}
    assert names <= VARIABLES.keys()


def test_unknown_variables_get_a_warning_without_their_values(caplog: pytest.LogCaptureFixture) -> None:
    result = run(
        HTTP_WRITE_TOKEN="hunter2",
        HTTP_PORT="8100",
        NODES="a:1",
        PORT="tcp://10.0.0.1:7100",
        SERVICE_HOST="10.0.0.1",
        SERVICE_PORT_GRPC="7100",
        NODES_PORT_7100_TCP_ADDR="10.0.0.1",
    )
    assert result.exit_code == 0
    assert [message.split()[2] for message in caplog.messages] == ["RAFTSCHED_HTTP_PORT", "RAFTSCHED_HTTP_WRITE_TOKEN"]
    assert "did you mean RAFTSCHED_HTTP_WRITE_TOKEN_FILE?" in caplog.text
    assert "hunter2" not in caplog.text
