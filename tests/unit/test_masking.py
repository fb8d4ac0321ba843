"""Secrets are masked in every spelling and at every exit, and ordinary text stays as it is."""

import base64
import json
import logging
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.api.calls.errors import status_of
from raftsched.cli.main import main
from raftsched.cli.node.settings import VARIABLES
from raftsched.cli.worker.shell_process import OUTPUT_TAIL_BYTES, CommandResult
from raftsched.client import InvalidField, RetryPolicy, TlsFiles, Worker
from raftsched.client.attempt.attempt_output import HANDLER_HEAD_BYTES, HANDLER_TAIL_BYTES
from raftsched.client.attempt.notes import Notes
from raftsched.client.messages import failure_reports
from raftsched.client.messages.failure_reports import MAX_ERROR_BYTES, report_of
from raftsched.client.types.progress import progress_report
from raftsched.client.worker.logs import console_handler
from raftsched.common import masking
from raftsched.common.logs import event_formatter
from raftsched.model import errors
from raftsched.testing import LocalCluster

SECRET = 'k3y/with+"odd"<signs>'
ISSUED_TOKEN = "rst_" + "0f" * 32
PRIVATE_KEY = "-----BEGIN PRIVATE KEY-----\n" + f"{'canary12' * 8}\n" * 25 + "-----END PRIVATE KEY-----\n"
FILE_VARIABLES = [name for name in VARIABLES if name.endswith(("_FILE", "_KEY"))]


@pytest.fixture(autouse=True)
def _only_one_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masking, "_registered", {})
    masking.register("test", SECRET)


@pytest.mark.parametrize(
    "spelling",
    [
        SECRET,
        "k3y%2Fwith%2B%22odd%22%3Csigns%3E",
        r"k3y\/with+\"odd\"<signs>",
        "k3y/with+&quot;odd&quot;&lt;signs&gt;",
        "k3y%2fwith%2b%22odd%22%3csigns%3e",
        "k3y%252Fwith%252B%2522odd%2522%253Csigns%253E",
        r"k3y/with\u002B\"odd\"\u003csigns\u003e",
        r"k3y\\/with+\\\"odd\\\"<signs>",
        "k3y&#x2F;with&#43;&#034;odd&#034;&lt;signs&gt;",
        'k3y/with "odd"<signs>',
        "k3y%2Fwith%20%22odd%22%3Csigns%3E",
        ISSUED_TOKEN,
        "whsec_" + base64.b64encode(bytes(32)).decode(),
        pytest.param(PRIVATE_KEY.strip(), id="private key"),
    ],
)
def test_every_spelling_is_masked(spelling: str) -> None:
    assert masking.mask(f"bad ({spelling}) given") == "bad (***) given"


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        ("http://ann:e@app:80/jobs/in/send-mail?v=1&key=no", "http://ann:***@app:80/***/***/***?v=***&key=***"),
        ("Cannot POST /jobs/in/send-mail/", "Cannot POST /jobs/***/***/"),
        ('{"x-key": "password", "Authorization": "Bearer a"}', '{"x-key": "***", "Authorization": "***"}'),
        ("Bearer a is wrong", "*** is wrong"),
        ("no password in a row of send-mail jobs; rev=1, v=10, key=none, /jobs/inbox, application/json", None),
        ('{"v": 1}', None),
        ("a key begins with -----BEGIN PRIVATE KEY----- on its own line", None),
    ],
)
def test_a_short_secret_is_masked_only_after_its_label(text: str, masked: str | None) -> None:
    masking.register_url("url", "http://ann:e@app:80/jobs/in/send-mail?v=1&key=no")
    masking.register_headers(
        "headers", {"X-Key": "password", "Authorization": "Bearer a", "Accept": "application/json"}
    )
    assert masking.mask(text) == (masked or text)


def test_the_parts_of_a_header_are_masked_alone() -> None:
    login = base64.b64encode(b"ann:pass-word").decode()
    masking.register_headers(
        "h", {"Authorization": f"Basic {login}", "Cookie": "a=b; id=cookie-17", "X": "Key key-0017"}
    )
    assert masking.mask(f"{login} pass-word cookie-17 key-0017") == "*** *** *** ***"


def test_base64_is_masked_without_its_padding() -> None:
    masking.register("padded", "Zm9v+YmFy/cXV4+MTIzNA==")
    assert masking.mask("Zm9v+YmFy/cXV4+MTIzNA, Zm9v YmFy/cXV4 MTIzNA==") == "***, ***"


def test_rotating_one_setting_keeps_the_others_and_bounds_memory() -> None:
    for number in range(100):
        masking.register("rotated", f"token-{number:03}")
    assert masking.mask(f"{SECRET} token-099 token-098 token-000") == "*** *** *** token-000"


def test_a_response_does_not_confirm_the_guess_of_a_weak_password() -> None:
    masking.register_login("mail", "ann", "summer-26")
    assert status_of(errors.RaftschedError(f"no summer-26 or {SECRET}")).message == "no summer-26 or ***"


def test_truncation_leaves_no_part_of_a_secret() -> None:
    assert "k3y" not in report_of(ValueError("x" * (MAX_ERROR_BYTES - 20) + SECRET)).error


@pytest.mark.parametrize("secret", [ISSUED_TOKEN, PRIVATE_KEY], ids=["token", "private key"])
def test_the_tail_of_an_output_does_not_begin_inside_a_secret(secret: str) -> None:
    """The last bytes that fit would hold the secret without its recognizable start."""
    output = (secret + "." * (OUTPUT_TAIL_BYTES - len(secret) + 4)).encode()
    notes = Notes()
    notes.write("." * 2 * HANDLER_HEAD_BYTES + " " + secret + "." * (HANDLER_TAIL_BYTES - len(secret) + 5))
    note = notes.take_final(with_output=True)
    assert note is not None
    for text in (CommandResult(1, output, len(output)).describe(), note.output):
        assert text.endswith("." * 1000)
        assert "0f0f" not in text
        assert "canary" not in text


def test_a_handlers_output_is_masked_even_if_it_is_written_in_pieces() -> None:
    notes = Notes()
    for character in SECRET:
        notes.write(character)
    note = notes.take_final(with_output=True)
    assert note is not None
    assert note.output == "***"


def test_log_lines_are_masked_with_their_fields_and_tracebacks() -> None:
    error = ValueError(SECRET)
    fields = {"msg": "got %s", "args": (SECRET,), "handler": SECRET, "exc_info": (ValueError, error, None)}
    formatters = event_formatter("json"), event_formatter("text"), console_handler()
    lines = [one.format(logging.makeLogRecord(fields | {"levelname": "INFO"})) for one in formatters]
    assert [(line.count("***"), "k3y" in line) for line in lines] == [(3, False)] * 3
    assert json.loads(lines[0])["event"] == "got ***"


def test_a_handlers_exception_reaches_neither_the_cluster_nor_the_applications_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    app = Worker()

    @app.handler("leak")
    def leak(*_: object) -> None:
        raise RuntimeError("failed") from ValueError(SECRET)

    with LocalCluster(app, raise_errors=False) as cluster:
        job = cluster.client.create("leak", retry=RetryPolicy(max_attempts=1))
        cluster.run_until_idle()
        (execution,) = cluster.client.executions(job.id)
    for text in (execution.error, caplog.text):
        assert "ValueError: ***" in text
        assert "k3y" not in text


@pytest.mark.parametrize("variable", FILE_VARIABLES)
def test_a_secret_in_place_of_its_file_is_not_quoted(variable: str, tmp_path: Path) -> None:
    others = {
        "TLS": {"TLS_CERTIFICATE": __file__, "TLS_AUTHORITY": __file__},
        "ALERTS": {"ALERTS_SMTP_SERVER": "127.0.0.1:25", "ALERTS_SMTP_SENDER": "a@b.test", "ALERTS_SMTP_USER": "a"},
    }.get(variable.split("_")[1], {})
    line = ["node", "--id=1", f"--data={tmp_path}", "--listen=127.0.0.1:7100"]
    for secret in [PRIVATE_KEY] if variable.endswith("_KEY") else ["canary/0123456789abcdef", "canary$unset"]:
        variables = {f"RAFTSCHED_{name}": value for name, value in others.items()} | {variable: secret}
        result = CliRunner().invoke(main, line, env=variables)
        assert result.exit_code == 2, result.output
        assert "file" in result.output or "path" in result.output
        assert "canary" not in result.output


def test_a_clients_key_in_place_of_its_file_is_not_quoted() -> None:
    with pytest.raises(InvalidField) as caught:
        TlsFiles(__file__, __file__, PRIVATE_KEY)
    assert caught.value.field == "key"
    assert "canary" not in str(caught.value)


@pytest.mark.parametrize("password", ["k3Jd8sPq2mZx7Lw9", "e", "123456", "p@ss", "a/b+c==", "#x?y", "a:b", "a/b@c"])
def test_the_password_of_any_url_is_masked_in_errors_and_progress(password: str) -> None:
    text = "Command '['pg_dump', 'postgres://shop:{0}@db/shop']' failed; see https://db:8443/@ops?password={0}"
    assert failure_reports.truncate(text.format(password)) == text.format("***")
    assert progress_report(0, None, text.format(password)).message == text.format("***")


@pytest.mark.parametrize("name", ["password", "Password", "PASSWORD", "Pwd", "PWD"])
@pytest.mark.parametrize("password", ["x", "a&b@c", "{a;b}"])
def test_the_password_of_a_connection_string_is_masked(name: str, password: str) -> None:
    text = "jdbc:sqlserver://db:1433;user=ann@example.org;{}={};encrypt=true"
    assert failure_reports.truncate(text.format(name, password)) == text.format(name, "***")


@pytest.mark.parametrize("text", ["http://h:8080?email=a@b", "http://h?to=mailto:a@b", "connect(password=password)"])
def test_text_without_a_password_stays_as_it_is(text: str) -> None:
    assert masking.mask(text) == text
