"""The one list of secrets: what it masks, what it leaves alone, and that the node applies it for every worker."""

import base64
import json
from dataclasses import dataclass
from subprocess import CalledProcessError
from typing import Annotated, Any
from uuid import UUID

import pydantic
import pytest

from raftsched.api.alerts.redaction import Redactor
from raftsched.api.children import shown_errors
from raftsched.api.executions import dedup_service
from raftsched.cli.worker.payload_secrets import secrets_of
from raftsched.cli.worker.shell_process import CommandResult
from raftsched.client.flows.step_errors import rebuilt_error, stored_error
from raftsched.common import masking
from raftsched.dispatch import worker_messages
from raftsched.v1 import child_pb2, worker_pb2

KEY = "k3Jd8sPq2mZx7Lw9"
FORMS = [
    "503 for url: https://api.example.org/rates?api_key={}",
    "(url: /v1?a=1&accessToken={}&b=2)",
    "https://maps.example.org/?key={}",
    "https://s3.example.org/a?X-Amz-Signature={}",
    "https://blob.example.org/a?sv=1&sig={}",
    "git clone https://{}@git.example.org/shop.git",
    "https://hooks.slack.com/services/{}",
    "GITHUB_TOKEN={} make",
    "STRIPE_KEY={}",
    "AWS_SECRET_ACCESS_KEY = {}",
    "Login(user='ann', password='{}')",
    "login(token={})",
    '{{"client_secret": "{}", "a": 1}}',
    "{{'X-Api-Key': '{}'}}",
    "db:\n  password: {}\n",
    "restic --password {} backup",
    "> Authorization: Basic {}",
    "got Bearer {} from",
    "mysqldump -u root -p{} shop",
    "sshpass -p {} ssh db",
    "redis-cli -a {} save",
    "curl -su ann:{} example.org",
]
# Here even a value that could be a word is a secret.
NAMED = [
    *(f"+ {name}={{}} make" for name in ("DBPASS", "API_KEY_PROD", "PASS", "PASSWORD_DB", "DB_CREDENTIALS")),
    *("SMTP_AUTH={}", "KEY={}", "dbpass={}", "tool --password {} up", "tool --pass {}"),
    *("password: {}", "login with password: '{} horse'", "db_password = {}"),
]
HARMLESS = [
    "SORT_KEY=name report --auth kerberos --key=2,3n",
    "https://example.org/?key=daily&page_token=Cg8x9abcdef&sort_key=name&monkey=a1b2c3d4",
    "ssh://git@example.org and https://firstname.lastname@example.org/",
    "connect(password=password, token=self.token, api_key=settings.API_KEY)",
    "token = base64.b64encode(secret)\npassword = getpass()",
    "token: not found; password: required; the --token option; Bearer authentication",
    'lease lost token=1234567 {"token": 1234567, "password": null}',
    "PGPASSFILE=/etc/pgpass PASSWORD_FILE=/run/a1b2c3 USE_TOKEN=true PWD=/srv/app1 API_KEY=$KEY max_tokens=4096",
    "KeyError: 'user1234', idempotency_key=9f8e7d6c5b4a",
    "mysql --port 3306; mkdir -p /a; curl -s http://h:8080/a",
    "give a password=word pair",
    "Unexpected token '<'; 12 passed",
    "tests_pass=120 PASS=12, S3_KEY=reports/2024q1.csv /get?key=invoice2024.pdf gpg --key backup2024.pem",
    "PARTITION_KEY: tenant42a not found",
    "secret: db-creds-v2 not found",
    "Unexpected token: }",
    "{'token': 'USDC'}",
    '{"password": "This field is required."}',
    "PASS: test_v2x\nBYPASS=cache PASSWORD_DB_FILE=pw.txt psql --no-password shop",
]


@pytest.mark.parametrize("form", FORMS)
def test_a_secret_is_masked_once_wherever_its_text_is_cut(form: str) -> None:
    text, masked = form.format(KEY), form.format("***")
    assert masking.mask(text) == masking.mask(masked) == masked
    assert json.loads(masking.mask(json.dumps([text, "a"]))) == [masked, "a"]
    for size in (1, 3, 7):
        stream = masking.TextMask()
        pieces = [stream.feed(text[at : at + size]) for at in range(0, len(text), size)]
        assert "".join(pieces) + stream.feed("", is_last=True) == masked


@pytest.mark.parametrize("form", NAMED)
def test_a_word_after_a_secrets_name_is_masked(form: str) -> None:
    text, stream = form.format("swordfish"), masking.TextMask()
    streamed = "".join(map(stream.feed, text)) + stream.feed("", is_last=True)
    assert streamed == masking.mask(text) == form.format("***").replace(" horse", "")


def test_a_variables_value_is_masked_with_its_punctuation() -> None:
    assert masking.mask("PASSWORD=p(ss)w0rd&x9 make") == "PASSWORD=*** make"


@pytest.mark.parametrize("form", [*NAMED, "TOKEN={}", "sort_key={}", "--auth {}", "?key={}", "X-Api-Key: {} sent"])
def test_an_alert_masks_a_hinted_value_of_its_text_or_payload(form: str) -> None:
    text = form.format("swordfish").replace(" horse", "")
    assert "swordfish" not in Redactor(b"").mask(text)
    assert Redactor(json.dumps({"command": text}).encode()).mask("bad swordfish") == "bad ***"


def test_an_error_loses_a_named_value_where_it_recurs() -> None:
    output = b"+ DBPASS=swordfish\n+ login swordfish"
    failure = worker_pb2.Failure(execution_id=1, error=output.decode())
    worker_messages.fail_commands(fail := worker_pb2.Fail(failures=[failure]))
    for error in (CommandResult(1, output, len(output)).describe(), fail.failures[0].error):
        assert error.endswith("+ DBPASS=***\n+ login ***")


def test_a_commands_output_loses_the_secrets_of_its_payload() -> None:
    env = {"DBPASS": "swordfish", "S3_KEY": "reports/a.csv", "URL": "postgres://a:marlin@db", "PASS": "a"}
    secrets = secrets_of("tool --api-key haddock --pass 'red herring' --key name", env, "password: flounder\n").likely
    output = b"+ login swordfish marlin haddock red herring flounder name reports/a.csv"
    assert masking.StreamMask(secrets).feed(output, is_last=True) == b"+ login *** *** *** *** *** name reports/a.csv"


def test_a_commands_result_keeps_ordinary_values() -> None:
    env = {"TOKEN_LIMIT": "2048", "SECRET_NAME": "billing1", "TOKEN_URL": "https://id.example", "AUTH": "kerberos"}
    command = "PASSWORD_MIN_DAYS=1000 export --partition-key acme2027 --sort-key created_at1 --page-token Cg8x9abc"
    ordinary = {"PGPASSWORD": "postgres", "SYNC_TOKEN": "20270101", "IDEMPOTENCY_KEY": str(UUID(int=11 << 120))}
    assert secrets_of(f"{command} --pass full --token USDC", env | ordinary, "password = 'changeme'").certain == ()


@pytest.mark.parametrize("name", ["PGPASSWORD", "DB_PASSWORD_PROD", "SECRET_KEY_BASE", "STRIPE_KEY", "DB_PW", "TOKEN2"])
def test_a_commands_result_loses_a_generated_secret(name: str) -> None:
    assert KEY.encode() in secrets_of("true", {name: KEY}, "").certain


def test_a_reader_of_the_journal_gets_no_password_in_a_list_of_arguments() -> None:
    error = stored_error(CalledProcessError(1, ["pg", "--password", KEY, "shop"]))
    shown_errors.mask_errors([entry := child_pb2.JournalEntry(error=error)])
    assert KEY.encode() not in entry.SerializeToString()
    assert vars(rebuilt_error(entry.error))["cmd"] == ["pg", "--password", "***", "shop"]


@pytest.mark.parametrize(
    "words", ["mysql -uroot -p{} shop", "pg --password {}", "sshpass -p {} ssh db", "curl -u ann:{} example.org"]
)
def test_the_error_of_a_subprocess_loses_its_password(words: str) -> None:
    def error(password: str) -> str:
        return str(CalledProcessError(1, words.format(password).split()))

    assert masking.mask(error("Hunter2pw")) == error("***")


@pytest.mark.parametrize("token", ["ghp_" + KEY, "AKIA" + KEY.upper(), f"eyJ{KEY}.{KEY}.{KEY}"])
def test_a_well_known_token_needs_no_label(token: str) -> None:
    assert masking.mask(f"bad ({token})") == "bad (***)"


@pytest.mark.parametrize("text", HARMLESS)
def test_harmless_text_stays(text: str) -> None:
    assert masking.mask(text) == text


def test_a_commands_result_keeps_the_key_that_its_error_loses() -> None:
    output = FORMS[0].format(KEY).encode()
    ended = CommandResult(1, output, len(output))
    assert (ended.result(), KEY in ended.describe()) == (output, False)


def test_the_node_masks_what_a_worker_reports() -> None:
    text = FORMS[0].format(KEY)
    for snooze in (False, True):
        failures = [worker_pb2.Failure(execution_id=one, error=text, snooze=snooze, retry_after_ms=1) for one in (1, 2)]
        worker_messages.fail_commands(fail := worker_pb2.Fail(failures=failures))
        assert {one.error for one in fail.failures} == {FORMS[0].format("***")}
    note = worker_pb2.Note(token=1, execution_id=1, output_head=text, output=text, warning=text)
    note.output_kind, note.progress.message = worker_pb2.OUTPUT_KIND_FINAL, text
    ((command, _),) = worker_messages.note_commands([note], "notes")
    assert command.SerializeToString().count(b"api_key=***") == 4


def test_the_node_stores_the_details_of_a_steps_error_and_masks_them_for_readers() -> None:
    def details(secret: str) -> dict[str, object]:
        url = FORMS[0].format(secret)
        return {"text": url, "bytes": base64.b64encode(url.encode()).decode(), "password": [secret], "n": 1.5}

    error = child_pb2.StepError(message=FORMS[0].format(KEY), details=json.dumps(details(KEY)).encode())
    dedup_service._mask(error)
    assert (error.message, json.loads(error.details)) == (FORMS[0].format("***"), details(KEY))
    shown_errors.mask_errors([entry := child_pb2.JournalEntry(error=error)])
    assert json.loads(entry.error.details) == details("***")


@dataclass
class Request:
    url: bytes
    body: bytes


@dataclass(frozen=True)
class Login:
    token: UUID
    url: Annotated[str, pydantic.Field(pattern="^[^*]*$")]


class LoginModel(pydantic.BaseModel):
    token: UUID
    url: Annotated[str, pydantic.Field(pattern="^[^*]*$")]


def remembered(**attributes: object) -> dict[str, Any]:
    error = ConnectionError("refused")
    vars(error).update(attributes)
    return vars(rebuilt_error(stored_error(error)))


def test_a_steps_error_keeps_no_password_in_nested_bytes() -> None:
    request = Request(f"postgresql://shop:{KEY}@db".encode(), b"\xff\0 kept")
    assert remembered(request=request) == {"request": Request(b"postgresql://shop:***@db", b"\xff\0 kept")}


def test_a_steps_error_keeps_the_data_that_a_flow_reads_back() -> None:
    url = f"https://example.org/?key={KEY}"
    data = {"next_token": KEY, "body": b'{"mfa_token": "%s"}' % KEY.encode(), "where": {"S3_KEY": KEY, "url": url}}
    assert remembered(**data, login=Login(UUID(int=1 << 127), url)) == {**data, "login": Login(UUID(int=1 << 127), url)}
    rebuilt = rebuilt_error(stored := stored_error(ValueError("moved", {"url": url})))
    assert (type(rebuilt), rebuilt.args, KEY in stored.message) == (ValueError, ("moved", {"url": url}), False)
    stored = stored_error(ValueError(f"confirm at {url}"))
    assert str(rebuilt_error(stored)) == f"confirm at {url}"
    shown_errors.mask_errors([entry := child_pb2.JournalEntry(error=stored)])
    assert KEY.encode() not in entry.SerializeToString()


@pytest.mark.parametrize("kind", [Login, LoginModel])
def test_a_masked_field_leaves_the_other_fields_readable(kind: Any) -> None:
    login = remembered(login=kind(token=UUID(int=7), url=f"postgresql://shop:{KEY}@db"))["login"]
    assert (type(login), login.token, login.url) == (kind, UUID(int=7), "postgresql://shop:***@db")
