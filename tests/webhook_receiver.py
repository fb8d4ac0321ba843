"""A webhook receiver, which verifies each message with the reference library of Standard Webhooks."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from standardwebhooks.webhooks import Webhook

from raftsched.client import new_webhook_secret


class Receiver(ThreadingHTTPServer):
    """Responds with the HTTP statuses in `statuses`, one a request, and then with `default_status`."""

    def __init__(self, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), _Handler)
        self.origin = f"http://{host}:{self.server_port}"
        self.url = f"{self.origin}/hooks/token-in-path"
        self.secret = new_webhook_secret()
        self.statuses: list[int] = []
        self.default_status = 204
        # These headers are added to every response.
        self.headers: dict[str, str] = {}
        # The target and the Proxy-Authorization of each request: the receiver can also stand in for a proxy.
        self.targets: list[tuple[str, str | None]] = []
        # The webhook-id of each request, and the accepted messages by their ids.
        self.requests: list[str] = []
        self.accepted: dict[str, Any] = {}

    def types_of(self, kind: str) -> list[str]:
        """The types of the accepted messages about a kind of alert, in order."""
        return [message["type"] for message in list(self.accepted.values()) if message["data"].get("kind") == kind]


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        message = Webhook(self.server.secret).verify(body, dict(self.headers))
        status = self.server.statuses.pop(0) if self.server.statuses else self.server.default_status
        self.server.requests.append(self.headers["webhook-id"])
        self.server.targets.append((self.path, self.headers["Proxy-Authorization"]))
        if status < 300:
            self.server.accepted[self.headers["webhook-id"]] = message
        self.send_response(status)
        self.send_header("Location", f"{self.server.origin}/hooks/moved")
        for name, value in self.server.headers.items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, *_: Any, **__: Any) -> None:
        """Keeps the tests' output quiet."""


@contextmanager
def receiving(host: str = "127.0.0.1") -> Iterator[Receiver]:
    with Receiver(host) as receiver:
        thread = threading.Thread(target=receiver.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield receiver
        finally:
            receiver.shutdown()
            thread.join()
