"""A real cluster gets secrets of every kind, in valid and invalid calls. No log or output may reveal them."""

import base64
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Sink
from aiosmtpd.smtp import AuthResult, LoginPassword

from raftsched.client import Event, SyncClient, new_webhook_secret
from tests.cluster.commands import command
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import Process, free_ports
from tests.waiting import until
from tests.webhook_receiver import Receiver, receiving

OLD_PASSWORD, PASSWORD = "canary-old-mail-password", "canary-mail-password"
URL_PASSWORD, URL_KEY, HEADER = "canary-url-password", "canary-url-key", "canary-header"
HANDLER_PATH_KEY, HANDLER_QUERY_KEY, COOKIE = "canary-path-key-1", "canary/query+key", "canary-cookie"
PROXY_PASSWORD, ALLOWED_KEY = "canary-proxy-password", "canary-allowed-key"
HTTP_TOKENS = {"read": "canary-http-read-token", "write": "canary-http-write-token"}
WRONG_TOKEN = "canary-wrong-token-0123456789"
# A forked process would show its parent's command line. This variable prevents the fork; see forks.py.
OWN_PROCESS = {"PYTHONUNBUFFERED": "1"}
LISTINGS = ("token list", "auth whoami", "audit", "alert list", "alert channel list", "cluster status", "failures")
PATHS = ("grants", "whoami", "audit", "alerts", "alert-channels", "status", "health", "workers", "dead-letter")
PAGES = ("/", "/metrics", "/readyz", "/api/openapi.json")


@contextmanager
def mail_server(directory: Path) -> Iterator[int]:
    def authenticate(*dialogue: Any) -> AuthResult:
        if (login := dialogue[-1]) == LoginPassword(b"jobs", PASSWORD.encode()):
            return AuthResult(success=True)
        plain = base64.b64encode(b"\0jobs\0" + login.password).decode()
        return AuthResult(success=False, handled=False, message=f"535 {login.password.decode()} is wrong in {plain}")

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "node.pem", directory / "node.key")
    (port,) = free_ports(1)
    server = Controller(Sink(), "127.0.0.1", port, server_hostname="m", tls_context=tls, authenticator=authenticate)
    server.start()
    try:
        yield port
    finally:
        server.stop()


class QuotingApplication(BaseHTTPRequestHandler):
    """Fails each request in the way that its handler names, and quotes the request's URL and headers."""

    def log_message(self, *_: Any) -> None:
        """Logs nothing. Standard error would count as the output of the command that is running."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        handler = self.headers["Raftsched-Handler"]
        if handler == "hang-up":
            return
        body = json.dumps([self.path, unquote(self.path), dict(self.headers), URL_PASSWORD]).encode()
        if handler == "garble":
            self.wfile.write(body + b"\r\n\r\n")
            return
        self.send_response(308 if handler == "redirect" else 403, f"Not for {self.headers['X-Secret']}")
        self.send_header("Location", f"{self.path.partition('?')[0]}/")
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def application() -> Iterator[int]:
    with ThreadingHTTPServer(("127.0.0.1", 0), QuotingApplication) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


class Transcript:
    """Runs commands and HTTP requests against the cluster, and collects all their output in `shown`."""

    def __init__(self, cluster: Cluster, receiver: Receiver, patch: pytest.MonkeyPatch) -> None:
        assert cluster.protection is not None
        self.cluster, self.protection, self.receiver, self.patch = cluster, cluster.protection, receiver, patch
        self.files = self.protection.authority.parent
        self.stored_secret = new_webhook_secret()
        # An address on this machine where nothing listens.
        self.nowhere = f"127.0.0.1:{free_ports(1)[0]}"
        self.shown: dict[str, str] = {}

    def start(self, mail_port: int) -> None:
        (self.files / "smtp").write_text(f"{OLD_PASSWORD}\n")
        (self.files / "hook").write_text(self.receiver.secret)
        for role, token in HTTP_TOKENS.items():
            (self.files / role).write_text(token)
        for number, node in self.cluster.nodes.items():
            node.command.append("--log-level=debug")
            node.command.extend(f"--http-{role}-token-file={self.files / role}" for role in HTTP_TOKENS)
            with (self.cluster.directory / f"node-{number}.toml").open("a") as settings:
                settings.write(
                    f'[alerts]\nallow_webhooks = ["{self.receiver.origin}", "http://{self.nowhere}",'
                    f' "http://{self.nowhere}/{ALLOWED_KEY}"]\nproxy = "http://ann:{PROXY_PASSWORD}@{self.nowhere}"\n'
                    'allow_emails = ["@example.test"]\nsecrets_dir = "secrets"\nauthority = "secrets/authority.pem"\n'
                    f'[alerts.smtp]\nserver = "127.0.0.1:{mail_port}"\nsender = "jobs@example.test"\n'
                    'user = "jobs"\npassword_file = "secrets/smtp"\n'
                )
        self.cluster.start()
        for name, value in self.protection.environment(self.protection.client_token).items():
            self.patch.setenv(name, value)
        self.patch.setenv("RAFTSCHED_NODES", ",".join(self.cluster.addresses.values()))

    def type(self, line: str, *, succeeds: bool | None = True, **variables: str) -> str:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(f"RAFTSCHED_{name}", value)
            outcome = command(*line.split(), exit_code=None)
        assert succeeds in (None, outcome.exit_code == 0), outcome.output
        self.shown[f"command {len(self.shown)}: {line}"] = outcome.output
        return outcome.output

    def get(self, path: str, token: str, method: str = "GET") -> int:
        tls = ssl.create_default_context(cafile=self.protection.authority)
        with closing(HTTPSConnection(self.cluster.http_url(1).removeprefix("https://"), context=tls)) as connection:
            connection.request(method, path, headers={"Authorization": f"Bearer {token}"})
            with connection.getresponse() as response:
                self.shown[f"response {len(self.shown)}: {path}"] = f"{response.headers}{response.read().decode()}"
                return response.status


def send_through(transcript: Transcript, channel: str, state: str) -> None:
    transcript.type(f"alert channel test {channel}", succeeds=None)
    with SyncClient() as client:
        until(
            lambda: any(one.name == channel and one.health.state == state for one in client.alert_channels()),
            f"{channel} is {state}",
        )
    transcript.type(f"alert channel history {channel}")


def use_webhooks(transcript: Transcript) -> None:
    put, url = "alert channel put", f"{transcript.receiver.origin}/{URL_KEY}?key={URL_KEY}"
    assert "warning" not in transcript.type(f"{put} filed --secret-file hook", WEBHOOK_URL=url)
    send_through(transcript, "filed", "WORKING")
    transcript.receiver.default_status = 410
    send_through(transcript, "filed", "STOPPED")
    dead, secret = f"http://{transcript.nowhere}/{URL_KEY}", transcript.stored_secret
    assert "RAFTSCHED_WEBHOOK_SECRET" in transcript.type(f"{put} stored --secret {secret}", WEBHOOK_URL=dead)
    assert "warning" not in transcript.type(f"{put} stored", WEBHOOK_URL=dead, WEBHOOK_SECRET=secret)
    send_through(transcript, "stored", "FAILING")
    for wrong in (f"http://ann:{URL_PASSWORD}@{transcript.nowhere}/", f"http://127.0.0.1:1/{URL_KEY}"):
        transcript.type(f"{put} wrong", succeeds=False, WEBHOOK_URL=wrong, WEBHOOK_SECRET=secret)
    transcript.type(f"{put} wrong", succeeds=False, WEBHOOK_URL=dead, WEBHOOK_SECRET=f"{secret}!")
    for name in (secret, "cluster.secret", "smtp"):
        transcript.type(f"{put} wrong --secret-file {name}", succeeds=False, WEBHOOK_URL=dead)


def use_mail(transcript: Transcript) -> None:
    """Sends mail with a wrong and then the right password. The node reloads the password without a restart."""
    transcript.type("alert channel put mail --email ops@example.test")
    send_through(transcript, "mail", "STOPPED")
    (transcript.files / "smtp").write_text(f"{PASSWORD}\n")
    send_through(transcript, "mail", "WORKING")


def use_an_http_worker(transcript: Transcript, port: int) -> None:
    python, *_ = transcript.cluster.nodes[1].command
    arguments = ["worker", "--http", "--queue=default", "--log-level=debug", "--http-header=X-Api-Key: public"]
    path = f"jobs/{HANDLER_PATH_KEY}?key={quote(HANDLER_QUERY_KEY, safe='')}"
    variables = OWN_PROCESS | {
        "RAFTSCHED_TOKEN": transcript.protection.worker_token,
        "RAFTSCHED_HANDLER_URL": f"http://ann:{URL_PASSWORD}@127.0.0.1:{port}/{path}",
        "RAFTSCHED_HTTP_HEADERS": f"X-Secret: {HEADER}\nCookie: session={COOKIE}",
    }
    log = transcript.cluster.directory / "logs" / "worker.log"
    worker = Process("worker", [python, "-m", "raftsched.cli.main", *arguments], log, variables)
    transcript.cluster.workers["worker"] = worker
    worker.start()
    errors = {"hang-up": "no response", "garble": "no response", "redirect": "to /jobs/***/", "refuse": "Not for ***"}
    for handler, error in errors.items():
        assert error in transcript.type(f"job create {handler} --max-attempts 1 --wait", succeeds=False)
    assert "can read --http-header in the process list" in log.read_text()


def use_tokens(transcript: Transcript) -> None:
    protection = transcript.protection
    for token in (WRONG_TOKEN, protection.worker_token, protection.cluster_secret):
        transcript.type("job list", succeeds=False, TOKEN=token)
        assert transcript.get("/api/jobs", token) in (401, 403)
    transcript.type("job list", succeeds=False, TOKEN=f"{WRONG_TOKEN}\N{EURO SIGN} x")
    transcript.type("job list", succeeds=False, TOKEN="", TOKEN_FILE=protection.client_token)
    for token in (WRONG_TOKEN, protection.client_token, protection.admin_token, *HTTP_TOKENS.values()):
        assert transcript.get(f"/api/grants/{token}", HTTP_TOKENS["read"], "DELETE") == 403
    for token in (protection.client_token, protection.admin_token, protection.cluster_secret, *HTTP_TOKENS.values()):
        assert transcript.get(f"/api/jobs/{quote(token, safe='')}", WRONG_TOKEN) == 401
        transcript.type(f"token revoke -- {token}", succeeds=False)
    transcript.type("token revoke workers")
    for listing in LISTINGS:
        transcript.type(listing, succeeds=None)
        transcript.type(f"--json {listing}", succeeds=None)
    for path in (*PAGES, *(f"/api/{path}" for path in PATHS)):
        assert transcript.get(path, protection.admin_token) == 200


def read_events(transcript: Transcript) -> None:
    events: list[Event] = []
    with SyncClient() as client:
        last = client.create("last", delay=timedelta(days=1))
        for batch in client.watch(from_oldest=True, namespace=""):
            events += batch
            if any(event.job_id == last.id for event in events):
                break
    transcript.shown["events"] = repr(events)
    assert "refuse" in transcript.shown["events"]


# aiosmtpd warns about an attribute that it uses itself.
@pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")
def test_no_secret_shows_anywhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as stack:
        receiver, application_port = stack.enter_context(receiving()), stack.enter_context(application())
        direct = {"no_proxy": receiver.origin.removeprefix("http://")}
        machines = {1: Machine(environment=OWN_PROCESS | direct), 2: Machine(environment=direct)}
        cluster = stack.enter_context(
            closing(Cluster(tmp_path / "cluster", nodes=2, protected=True, machines=machines))
        )
        transcript = Transcript(cluster, receiver, monkeypatch)
        with mail_server(transcript.files) as port:
            transcript.start(port)
            use_webhooks(transcript)
            use_mail(transcript)
            use_an_http_worker(transcript, application_port)
            use_tokens(transcript)
            read_events(transcript)
        transcript.type(f"cluster backup {tmp_path / 'backup'}")
        for process in cluster.processes:
            transcript.shown[f"options of {process.name}"] = Path(f"/proc/{process.pid}/cmdline").read_text()
            transcript.shown[f"log of {process.name}"] = process.log_path.read_text()
    assert "--cluster-secret-file" in transcript.shown["options of node-1"]

    def bare(secret: str) -> str:
        return secret.removeprefix("whsec_").rstrip("=")

    protection = transcript.protection
    stored = [bare(transcript.stored_secret), URL_KEY]
    logins = (f"ann:{URL_PASSWORD}", f"ann:{PROXY_PASSWORD}", f"\0jobs\0{PASSWORD}", f"\0jobs\0{OLD_PASSWORD}")
    never_stored = [
        *(protection.admin_token, protection.client_token, protection.worker_token, protection.cluster_secret),
        *(WRONG_TOKEN, OLD_PASSWORD, PASSWORD, URL_PASSWORD, HEADER, bare(receiver.secret)),
        *(HANDLER_PATH_KEY, HANDLER_QUERY_KEY, quote(HANDLER_QUERY_KEY, safe=""), COOKIE),
        *(PROXY_PASSWORD, ALLOWED_KEY, *HTTP_TOKENS.values()),
        *(bare(base64.b64encode(login.encode()).decode()) for login in logins),
        (transcript.files / "node.key").read_text().splitlines()[2],
    ]
    shown = transcript.shown.items()
    assert [(secret, place) for secret in stored + never_stored for place, text in shown if secret in text] == []
    backup = (tmp_path / "backup").read_bytes()
    assert [secret for secret in stored + never_stored if secret.encode() in backup] == stored
