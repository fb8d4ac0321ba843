"""The `[alerts]` settings of a node: alarm thresholds, and the allowlists of webhook URLs and e-mail addresses."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote
from urllib.request import getproxies, proxy_bypass

from yarl import URL

from raftsched.common import masking
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS

SMTP_SECURITY = ("starttls", "tls", "none")
URL_MAX_LENGTH = 2_048
NO_PROXY = "none"
_DOMAIN = r"[A-Za-z0-9-]{1,63}(?:\.[A-Za-z0-9-]{1,63}){0,8}"
# The pattern excludes % and !, which some mail servers treat as a route to another domain.
_EMAIL = re.compile(rf"(?=.{{3,254}}$)[A-Za-z0-9_+'=-]+(?:\.[A-Za-z0-9_+'=-]+)*@{_DOMAIN}")


def parse_url(text: str, field_name: str) -> URL:
    """Parses a webhook URL with the HTTP client's own parser. Raises InvalidField, without quoting the URL."""
    wrong = InvalidField("must be a URL such as https://example.com/hooks/1, without a user name", field=field_name)
    if len(text) > URL_MAX_LENGTH or not text.isprintable() or " " in text:
        raise wrong
    try:
        url = URL(text)
        has_user = "@" in url.raw_authority
        if url.scheme not in ("http", "https") or not url.host or not url.port or has_user:
            raise wrong
    except ValueError:
        raise wrong from None
    # The receiver might resolve ".." to a path outside the allowed prefix.
    if ".." in re.split(r"[/\\;]", unquote(url.path)):
        raise InvalidField('must not have ".." in its path', field=field_name)
    return url


def _parse_proxy(text: str, field_name: str) -> URL:
    """Parses a proxy URL. Raises InvalidField, without quoting the URL, which may contain a password."""
    wrong = InvalidField("must be the URL of an HTTP proxy, such as http://proxy.example.com:3128", field=field_name)
    try:
        url = URL(text if "://" in text else f"http://{text}")
        if url.scheme not in ("http", "https") or not url.host or not url.port or " " in text or url.path != "/":
            raise wrong
    except ValueError:
        raise wrong from None
    masking.register_url(field_name, str(url))
    return url


def check_email(address: str, field_name: str) -> None:
    """Raises InvalidField unless `address` is one plain e-mail address."""
    if not _EMAIL.fullmatch(address):
        raise InvalidField("must be one plain address such as ops@example.com", field=field_name)


@dataclass(frozen=True, slots=True)
class SmtpSettings:
    """The mail server for alerts. `server` is "host:port". Raises InvalidField if the settings are inconsistent."""

    server: str
    sender: str
    security: str = "starttls"
    user: str = ""
    password: str = field(default="", repr=False)
    # Rereads the password file, so that the password can be rotated without a restart. Raises ValueError.
    read_password: Callable[[], str] | None = field(default=None, repr=False, compare=False, kw_only=True)

    def current_password(self) -> str:
        """Returns the current password. Raises OSError if the file is unusable, so that the e-mail is retried later."""
        try:
            password = self.read_password() if self.read_password else self.password
        except ValueError as error:
            raise OSError(f"alerts.smtp.password_file: {error}") from None
        if not password or not password.isascii():
            raise OSError("alerts.smtp.password_file must hold a password in ASCII")
        masking.register_login("alerts.smtp.password_file", self.user, password)
        return password

    def __post_init__(self) -> None:
        check_email(self.sender, "alerts.smtp.sender")
        if bool(self.user) != bool(self.password):
            raise InvalidField("and password_file must be given together", field="alerts.smtp.user")
        if self.user and self.security == "none":
            raise InvalidField('must be "starttls" or "tls" to send a password', field="alerts.smtp.security")
        if not (self.user + self.password).isascii():
            raise InvalidField("and its password must be ASCII", field="alerts.smtp.user")
        if self.user:
            masking.register_login("alerts.smtp.password_file", self.user, self.password)


@dataclass(frozen=True, slots=True)
class AlertSettings:
    """A node's alert settings. By default nothing is allowed, so it sends no messages. Raises InvalidField."""

    # Allowed URL prefixes. Each allows the URL itself and the paths below it.
    allow_webhooks: tuple[str, ...] = field(default=(), repr=False)
    # Allowed addresses, or "@domain" for a whole domain.
    allow_emails: tuple[str, ...] = ()
    smtp: SmtpSettings | None = None
    # A PEM file of CA certificates to trust in addition to the system's.
    authority: Path | None = None
    # The proxy for webhooks, or NO_PROXY. Empty: HTTP_PROXY and HTTPS_PROXY decide.
    proxy: str = field(default="", repr=False, kw_only=True)
    # The only directory from which alert channels (the configured destinations of alerts) may read their secrets.
    secrets_dir: Path | None = field(default=None, kw_only=True)
    # A queue is stalled once a ready execution has waited this long. 0 disables the alarm.
    queue_stalled_after_ms: int = 300_000
    # The alarm about a certificate is raised this long before it expires.
    certificate_notice_ms: int = 30 * DAY_MS

    def __post_init__(self) -> None:
        for text in self.allow_webhooks:
            if parse_url(text, "alerts.allow_webhooks").query_string or "*" in text:
                raise InvalidField("takes the beginnings of URLs, without * or a query", field="alerts.allow_webhooks")
        for text in self.allow_emails:
            check_email("anybody" + text if text.startswith("@") else text, "alerts.allow_emails")
        if self.proxy not in ("", NO_PROXY):
            _parse_proxy(self.proxy, "alerts.proxy")
        if self.secrets_dir is not None and not self.secrets_dir.is_dir():
            raise InvalidField(f"must be a directory, which {self.secrets_dir} is not", field="alerts.secrets_dir")
        if self.allow_emails and self.smtp is None:
            raise InvalidField("needs a mail server in [alerts.smtp]", field="alerts.allow_emails")

    def allowed_url(self, text: str) -> URL:
        """Returns the parsed URL. Raises InvalidField unless `allow_webhooks` allows it."""
        url = parse_url(text, "channel.url")
        for allowed in map(URL, self.allow_webhooks):
            is_same_server = (url.scheme, url.raw_host, url.port) == (allowed.scheme, allowed.raw_host, allowed.port)
            if is_same_server and f"{url.raw_path}/".startswith(allowed.raw_path.rstrip("/") + "/"):
                return url
        raise InvalidField(_not_allowed(str(url.origin()), "allow_webhooks"), field="channel.url")

    def proxy_for(self, url: URL) -> URL | None:
        """Returns the proxy for a URL, or None if there is none or the environment exempts the host.

        Raises InvalidField.
        """
        text = self.proxy or getproxies().get(url.scheme)
        if not text or text == NO_PROXY or proxy_bypass(f"{url.raw_host}:{url.port}"):
            return None
        return _parse_proxy(text, "alerts.proxy" if self.proxy else f"{url.scheme.upper()}_PROXY")

    def server_for(self, address: str) -> SmtpSettings:
        """Returns the mail server for a recipient. Raises InvalidField unless `allow_emails` allows the address."""
        check_email(address, "channel.email")
        forms = (address.lower(), address[address.index("@") :].lower())
        if self.smtp is None or not any(allowed.lower() in forms for allowed in self.allow_emails):
            raise InvalidField(_not_allowed(address, "allow_emails"), field="channel.email")
        return self.smtp


def _not_allowed(address: str, setting: str) -> str:
    return f'is not allowed; add "{address}" to {setting} under [alerts] in the settings of every node'
