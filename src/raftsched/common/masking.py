"""Masks secrets in the text that leaves a process: log lines, errors, and the captured output of handlers.

Code that reads a secret from a setting registers it here, and code that lets text out calls `mask`, before it truncates
the text. The secrets of `secret_forms.py` are recognized without being registered.

A secret that could be ordinary text, such as "abc" or "password", is masked only directly after its label, as in
"key=abc". Masking it everywhere would garble the text, and the gaps would reveal the secret.

`TextMask` does the same for text that is shown while it is being written.

The secrets that a shell worker gives to commands are not registered. `StreamMask` masks them in the commands' output.

Only a process's own settings are registered. An API caller who could register text could erase it from the logs.
"""

import base64
import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import accumulate
from typing import Any, NamedTuple
from urllib.parse import quote, quote_plus, unquote, unquote_plus, urlsplit

from raftsched.common import secret_forms

MASK = "***"
# A secret of this length is assumed to be unguessable. It is also the minimum length of a token in a node's settings.
_STRONG_LENGTH = 16
# Text that may well occur by chance: anything short, a single word, or a number.
_ORDINARY = re.compile(r".{0,7}|[A-Za-z][a-z]{0,14}|[A-Z]{0,15}|[0-9]{0,15}", re.DOTALL)
# A path segment such as "send-mail" is probably a route's name, and a queue may have the same name. It is masked only
# in a path.
_ROUTE_NAME = re.compile(r"[a-z_.-]{0,19}")
# Separates a name from its value in a query, a header, JSON or a Python dict. The quotes may be escaped. It
# does not match before a JSON number, which a mask would turn into invalid JSON.
_ASSIGNS = r"""(?:\s*[:=]\s*[\\"']*|\\*["']\s*[:,]\s*\[?\\*["'])"""
# What `html.escape` replaces. Importing that module would slow every program's first call.
_IN_HTML = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&#x27;"})
_WORD = re.compile(r"[A-Za-z0-9]+")
_BASE64 = re.compile(r"([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?")
_ANY_BASE64 = re.compile(r"[A-Za-z0-9+/_-]{8,}+={0,2}")
_PUBLIC_HEADER = re.compile(r"accept(-.*)?|content-.*|host|user-agent", re.IGNORECASE)
# `TextMask` holds back at most this many characters. An RSA key of 16,384 bits has about 13,000.
LONGEST_SECRET = 16 * 1024
# A shorter value than this may be a part of ordinary words. Only so many values are masked without their names,
# because each costs a pass over the text.
SHORTEST_VALUE, MOST_VALUES = 4, 100
# `TextMask` looks this far back for a secret's label or public prefix.
_LONGEST_LABEL = 256
# An escape, such as "%25E2%2582%25AC", has at most this many characters.
_LONGEST_ESCAPE = 20
# A setting's earlier values stay masked after a rotation, up to this number of values.
_VALUES_PER_SETTING = 8
# A terminal's colour code, as `grep --color` and `tput` write it, and the beginning of one at the end of a text.
_COLOUR = re.compile(rb"(\x1b\[[0-9;:]{0,61}[mK]|\x1b\(B)")
_UNFINISHED_COLOUR = re.compile(rb"\x1b(?:\[[0-9;:]{0,61}|\()?\Z")
_LONGEST_COLOUR = 64
# Beyond this number, colour codes are returned ahead of the text that is held back, which bounds the memory.
_MOST_HELD_COLOURS = 10_000
# The beginning of a secret at the end of a stream is masked from this length on. A shorter one may well be chance.
_TELLING_PREFIX = 6


class _Spelling(NamedTuple):
    """One way to write a secret. If `label` is a pattern, the text is masked only where it follows a match."""

    text: str
    label: str
    # The longest run of letters and digits in `text`. No encoder escapes it, and it is fast to search for.
    literal: str


@lru_cache(maxsize=512)
def _pattern(spelling: _Spelling) -> re.Pattern[str]:
    """Returns a pattern whose first group is the secret. After a label, the secret must not begin a longer word."""
    secret = f"({''.join(map(_plain_or_escaped, spelling.text))})"
    return re.compile(f"(?i:{spelling.label}){secret}(?![A-Za-z0-9])" if spelling.label else secret)


@lru_cache(maxsize=512)
def _unfinished_pattern(spelling: _Spelling) -> re.Pattern[str]:
    """Like `_pattern`, for a proper prefix of the secret at the end of a text. It may end inside an escape."""
    in_escape = rf"(?:[%&\\][%#\\\w]{{0,{_LONGEST_ESCAPE}}})?"
    ends = [r"\Z" if _WORD.match(one) else rf"{in_escape}\Z" for one in spelling.text]
    steps = (f"(?:{_plain_or_escaped(one)}|{end})" for one, end in zip(spelling.text[:-1], ends, strict=False))
    return re.compile(f"(?i:{spelling.label})({''.join(steps)}{ends[-1]})")


def _plain_or_escaped(character: str) -> str:
    """Returns a pattern for one character. Encoders of URLs, JSON and HTML differ in which characters they escape."""
    if _WORD.match(character):
        return character
    # In a query or a form, "+" stands for a space, so decoding or encoding turns one into the other.
    return f"(?:{'|'.join(map(_escapes, '+ ' if character in '+ ' else character))})"


def _escapes(character: str) -> str:
    code = ord(character)
    in_url = "".join(f"%(?:25)*{byte:02x}" for byte in character.encode(errors="replace"))
    escapes = rf"{in_url}|\\{{1,4}}u{code:04x}|&#x0*{code:x};|&#0*{code};"
    backslashes = r"\\{0,4}" if character in "/\"'" else ""
    plain = "|".join(map(re.escape, dict.fromkeys((character.translate(_IN_HTML), character))))
    return f"(?i:{escapes})|{backslashes}(?:{plain})"


# For each setting, the spellings of its latest values. Any thread may add or read. There is no lock, which a fork could
# leave locked: appending to a deque and copying a dict or deque are atomic.
_registered: dict[str, deque[frozenset[_Spelling]]] = {}


def register(setting: str, *secrets: str) -> None:
    """Registers the secrets that a setting holds now. `setting` is any name that is the same after a rotation."""
    _add(setting, (spelling for secret in secrets for spelling in _spellings(secret, "Bearer ")))


def register_login(setting: str, user: str, password: str) -> None:
    """Registers a password, with the forms in which HTTP's and SMTP's authentication send it."""
    _add(setting, _login_spellings(user, password))


def register_url(setting: str, url: str) -> None:
    """Registers every part of a valid URL that may be a key: its login, its path's segments and its query's values."""
    _add(setting, _url_spellings(url))


def register_headers(setting: str, headers: Mapping[str, str]) -> None:
    """Registers the values of HTTP headers, except for standard headers that never hold a secret, such as Accept."""
    private = (header for header in headers.items() if not _PUBLIC_HEADER.fullmatch(header[0]))
    _add(setting, (spelling for header in private for spelling in _header_spellings(*header)))


def mask(text: str, *, everywhere: bool = False) -> str:
    """Returns the text with MASK in place of each secret.

    With `everywhere`, a value that follows a secret's name is also masked where it recurs. Errors need that, because
    an alert that quotes the masked error can no longer tell that "hunter2" is the value of "DBPASS=***".
    """
    return _masked(text, _found_in(text), everywhere)


def mask_strong(text: str, *, everywhere: bool = False) -> str:
    """Like `mask`, for a response that may quote the caller's own input. It masks only unguessable secrets.

    Otherwise a caller could test guesses of a weak password, by looking at which of them come back masked.
    """
    strong = [one for one in _found_in(text) if len(one.text) >= _STRONG_LENGTH and not one.label]
    return _masked(text, strong, everywhere)


def mask_data(text: str) -> str:
    """Like `mask`, for data that a program reads, such as a command's result. A signed URL or a key in it stays."""
    return _replaced(text, _spans(text, _found_in(text), only_exact=True))


def mask_value(name: str, value: str, hide: Callable[[str], str] = mask) -> str:
    """Like `hide`, for the value of a field or a variable, whose name may say that all of it is a secret."""
    label, masked = f'"{name}": "', hide(value)
    starts = (start for start, _ in secret_forms.spans_in(label + masked[:_LONGEST_LABEL]))
    return MASK if name and len(label) in starts else masked


def mask_document(plain: object, hide: Callable[[str, str], str], name: str = "") -> object:
    """Applies `hide` to all text in the value of a JSON document, including bytes that it has as Base64.

    `hide` gets the name of the text's field, or "", and the text.
    """
    if isinstance(plain, dict):
        return {hide("", key): mask_document(value, hide, key) for key, value in plain.items()}
    if isinstance(plain, list):
        return [mask_document(item, hide, name) for item in _as_command(plain, hide)]
    if not isinstance(plain, str):
        return plain
    if (masked := hide(name, plain)) == plain and len(plain) % 4 == 0 and _ANY_BASE64.fullmatch(plain):
        text = base64.urlsafe_b64decode(plain).decode(errors="surrogateescape")
        if (masked_text := hide("", text)) != text:
            encode = base64.b64encode if "+" in plain or "/" in plain else base64.urlsafe_b64encode
            return encode(masked_text.encode(errors="surrogateescape")).decode()
    return masked


def _as_command(items: list[Any], hide: Callable[[str, str], str]) -> list[Any]:
    """Masks a list of words together, since one may name the next, as in ["--password", "hunter2"]."""
    if len(items) < 2 or not all(isinstance(item, str) for item in items):
        return items
    masked = hide("", f"['{secret_forms.BETWEEN_WORDS.join(items)}']")
    words = masked[2:-2].split(secret_forms.BETWEEN_WORDS)
    return words if len(words) == len(items) and masked.endswith("']") else items


def written_forms(secret: str) -> set[bytes]:
    """Returns the secret as it is, and as URLs, JSON, HTML, Python, Base64 and a shell's trace write it."""
    encoded = secret.encode(errors="surrogateescape")
    in_json = json.dumps(secret)[1:-1], json.dumps(secret, ensure_ascii=False)[1:-1]
    in_urls = quote(encoded), quote(encoded, safe=""), quote_plus(encoded)
    in_shells = secret.replace("'", r"'\''"), secret.replace("'", "'\"'\"'")
    texts = secret, *in_json, in_json[0].replace("/", r"\/"), *in_urls, *in_shells, secret.translate(_IN_HTML)
    forms = {text.encode(errors="surrogateescape") for text in (*texts, repr(secret)[1:-1])}
    return forms | set(_in_base64(encoded)) if len(encoded) >= 6 else forms


def _in_base64(secret: bytes) -> Iterator[bytes]:
    """Yields the characters of Base64 that depend only on the secret, for each position in a group of three bytes.

    The secret is often part of a longer text, such as the "user:password" of HTTP's authentication.
    """
    for before in range(3):
        yield base64.b64encode(bytes(before) + secret)[(before * 4 + 2) // 3 : (before + len(secret)) * 4 // 3]


class TextMask:
    """Masks what `mask` does, in text that arrives in pieces. A secret that the end cuts off is masked too.

    Invariant: `held` is the end of the text that may yet become a secret, and has not been returned. `_before` is the
    unmasked text just before it.
    """

    held = _before = ""

    def feed(self, piece: str, *, is_last: bool = False) -> str:
        """Returns the next part of the masked text."""
        text, begin = self._before + self.held + piece, len(self._before)
        spans = [span for span in _spans(text, _found_in(text)) if span[1] > begin]
        cut = _start_of_possible_secret(text)
        ends_in_host = any(start == cut and text.startswith("@", end) for start, end in spans)
        if is_last and len(text) - cut >= _TELLING_PREFIX and len(text) > begin and not ends_in_host:
            spans = sorted([*spans, (cut, len(text))])
        cut = min(cut, max(secret_forms.start_of_open_value(text), begin))
        for start, end in reversed(spans):
            if start < cut < end:
                cut = start
        cut = len(text) if is_last or len(text) - cut > LONGEST_SECRET else max(cut, begin)
        self._before, self.held = text[max(cut - _LONGEST_LABEL, 0) : cut], text[cut:]
        shown = [(max(start - begin, 0), end - begin) for start, end in spans if max(start, begin) < cut]
        return _replaced(text[begin:cut], shown)


def _start_of_possible_secret(text: str) -> int:
    """Returns the first position from which the rest of the text may be the beginning of a secret."""
    earliest = max(len(text) - LONGEST_SECRET, 0)
    matches = [form.search(text, earliest) for literal, form in secret_forms.UNFINISHED_FORMS if literal in text]
    for spelling in _registered_spellings():
        if text.endswith("\n") and "\n" not in spelling.text:
            continue
        longest = _LONGEST_LABEL + len(spelling.text) * _LONGEST_ESCAPE
        matches.append(_unfinished_pattern(spelling).search(text, max(len(text) - longest, 0)))
    return min([len(text), *[match.start(1) for match in matches if match]]) if matches else len(text)


class StreamMask:
    """Masks secrets in bytes that arrive in chunks. The result does not depend on where the chunks end.

    Secrets are searched in the text without its colour codes. The codes are kept; those inside a secret follow its
    mask. If the stream ends in the middle of a secret, that part is masked too.

    Invariant: `_held` is the longest end of the text that may yet become a secret. Its first `_covered` bytes belong
    to an earlier secret, whose mask has been returned, or are skipped. `_colours` has the codes that have not been
    returned, in order, with their positions in `_held`. `_unfinished` follows both, and may yet become a code.
    """

    def __init__(self, secrets: Iterable[bytes]) -> None:
        self._secrets = [plain for secret in secrets if (plain := _COLOUR.sub(b"", secret))]
        self._held = self._unfinished = b""
        self._colours: deque[tuple[int, bytes]] = deque()
        self._covered = 0
        self.longest = max(map(len, self._secrets), default=0)

    def skip(self) -> int:
        """Prepares for a gap in the input. Returns how many bytes around the gap are left out too.

        Those are the held bytes and the next ones, which may be the rest of a colour code and of a secret.
        """
        held = len(self._held) + len(self._unfinished) + sum(len(code) for _, code in self._colours)
        self._held = self._unfinished = b""
        self._colours.clear()
        self._covered = self.longest + _LONGEST_COLOUR if self._secrets else 0
        return held + self._covered

    def feed(self, chunk: bytes, *, is_last: bool = False) -> bytes:
        """Returns the next part of the masked stream."""
        if not self._secrets:
            return chunk
        data = self._held + self._take_colours(chunk)
        unfinished = min(_start_of_unfinished(secret, data) for secret in self._secrets)
        cut = len(data) if is_last else unfinished
        spans = [span for secret in self._secrets for span in _occurrences(secret, data) if span[0] < cut]
        if is_last and len(data) - unfinished >= _TELLING_PREFIX:
            spans.append((unfinished, len(data)))
        pieces: list[bytes] = []
        position = self._covered
        for start, end in sorted(spans):
            if start >= position:
                pieces += *self._coloured(data, position, start), MASK.encode()
            position = max(position, end)
        pieces += self._coloured(data, position, cut)
        while len(self._colours) > _MOST_HELD_COLOURS:
            pieces.append(self._colours.popleft()[1])
        self._held, self._covered = data[cut:], max(position - cut, 0)
        self._colours = deque((place - cut, code) for place, code in self._colours)
        return b"".join(pieces) + (self._unfinished if is_last else b"")

    def _take_colours(self, chunk: bytes) -> bytes:
        """Moves the chunk's colour codes to `_colours` and `_unfinished`, and returns its text."""
        data = self._unfinished + chunk
        unfinished = _UNFINISHED_COLOUR.search(data, max(len(data) - _LONGEST_COLOUR, 0))
        self._unfinished = unfinished[0] if unfinished else b""
        parts = _COLOUR.split(data.removesuffix(self._unfinished))
        places = (len(self._held) + length for length in accumulate(map(len, parts[:-1:2])))
        self._colours.extend(zip(places, parts[1::2], strict=True))
        return b"".join(parts[::2])

    def _coloured(self, data: bytes, start: int, end: int) -> Iterator[bytes]:
        """Yields `data[start:end]`, with all colour codes up to `end`, which it removes from `_colours`."""
        while self._colours and self._colours[0][0] <= end:
            place, code = self._colours.popleft()
            yield data[start:place] + code
            start = max(start, place)
        yield data[start:end]


def _occurrences(secret: bytes, data: bytes) -> Iterator[tuple[int, int]]:
    start = -1
    while (start := data.find(secret, start + 1)) >= 0:
        yield start, start + len(secret)


def _start_of_unfinished(secret: bytes, data: bytes) -> int:
    """Returns the first position from which the rest of `data` is a proper prefix of the secret."""
    start = max(len(data) - len(secret), -1)
    while (start := data.find(secret[:1], start + 1)) >= 0:
        if secret.startswith(data[start:]):
            return start
    return len(data)


def _registered_spellings() -> list[_Spelling]:
    return [spelling for latest in tuple(_registered.values()) for value in tuple(latest) for spelling in value]


def _found_in(text: str) -> list[_Spelling]:
    return [spelling for spelling in _registered_spellings() if spelling.literal in text]


def _masked(text: str, found: list[_Spelling], everywhere: bool) -> str:
    # Everything is located before anything is replaced, because secrets and labels may overlap.
    spans = _spans(text, found)
    if everywhere and spans:
        # The other secrets may be ordinary words, such as the password in "postgres://postgres:postgres@db".
        named = sorted({*spans} - {*_spans(text, found, only_exact=True)}, reverse=True)
        values = [*dict.fromkeys(text[start:end] for start, end in named if end - start <= _LONGEST_LABEL)]
        for value in values[:MOST_VALUES]:
            pattern = re.escape(value) if len(value) >= SHORTEST_VALUE else rf"(?<!\w){re.escape(value)}(?!\w)"
            spans += (match.span() for match in re.finditer(pattern, text))
    return _replaced(text, sorted(spans))


def _spans(text: str, found: list[_Spelling], *, only_exact: bool = False) -> list[tuple[int, int]]:
    registered = [match.span(1) for one in found for match in _pattern(one).finditer(text)]
    return sorted([*secret_forms.spans_in(text, only_exact=only_exact), *registered])


def _replaced(text: str, spans: list[tuple[int, int]]) -> str:
    if not spans:
        return text
    pieces: list[str] = []
    position = 0
    for start, end in spans:
        if start >= position:
            pieces += text[position:start], MASK
        position = max(position, end)
    return "".join((*pieces, text[position:]))


def _add(setting: str, spellings: Iterable[_Spelling]) -> None:
    latest = _registered.setdefault(setting, deque(maxlen=_VALUES_PER_SETTING))
    if (value := frozenset(spellings)) and value not in tuple(latest):
        latest.append(value)


def _spellings(secret: str, label: str, *, needs_label: bool = False) -> Iterator[_Spelling]:
    """Yields the secret as URLs, JSON, HTML and Python write it. `label` is the pattern that precedes it."""
    if not secret or (0, len(secret)) in secret_forms.spans_in(secret):
        return
    # A Base64 secret is also masked without its padding, which a parser of "name=value" may drop.
    if secret.endswith("="):
        yield from _spellings(secret.rstrip("="), label, needs_label=needs_label)
    needed_label = label if needs_label or _ORDINARY.fullmatch(secret) else ""
    in_json, encoded = json.dumps(secret)[1:-1], secret.encode(errors="replace")
    in_urls = quote(encoded), quote(encoded, safe=""), quote_plus(encoded)
    in_strings = in_json, in_json.replace("/", r"\/"), repr(secret)[1:-1]
    for text in (secret, secret.lower(), secret.translate(_IN_HTML), *in_urls, *in_strings):
        yield _Spelling(text, needed_label, max(_WORD.findall(text), key=len, default=""))


def _login_spellings(user: str, password: str) -> Iterator[_Spelling]:
    # A URL may have a key in place of the user name, and then has no password.
    yield from _spellings(password, rf"\b{re.escape(user)}:") if password else _spellings(user, "//")
    for login in (f"{user}:{password}", f"\0{user}\0{password}", password):
        # aiohttp encodes a login as Latin-1.
        for encoding in ("utf-8", "latin-1"):
            yield from _spellings(base64.b64encode(login.encode(encoding, "replace")).decode().rstrip("="), "Basic ")


def _url_spellings(url: str) -> Iterator[_Spelling]:
    parts = urlsplit(url)
    if parts.username or parts.password:
        yield from _login_spellings(unquote(parts.username or ""), unquote(parts.password or ""))
    segments = parts.path.split("/")
    for index, segment in enumerate(segments):
        before = "/".join(segments[:index]) or parts.netloc.rpartition("@")[2]
        for text in (segment, unquote(segment)):
            label = re.escape(f"{before}/") if _ORDINARY.fullmatch(text) else "/"
            yield from _spellings(text, label, needs_label=bool(_ROUTE_NAME.fullmatch(text)))
    for parameter in parts.query.split("&"):
        name, equals, value = parameter.partition("=")
        for text in (value, unquote_plus(value)) if equals else (name, unquote_plus(name)):
            yield from _spellings(text, _label_of(name) if equals else r"[?&]")


def _header_spellings(name: str, value: str) -> Iterator[_Spelling]:
    """Yields the whole value, and the parts that a server may quote alone: a scheme's credentials, and cookies."""
    yield from _spellings(value, _label_of(name))
    scheme, _, credentials = value.partition(" ")
    yield from _spellings(credentials.strip(), rf"\b{re.escape(scheme)} +")
    for key, part in re.findall(r'([\w-]+)="?([^\s=;,"][^\s;,"]*)', value):
        yield from _spellings(part, _label_of(key))
    if scheme.lower() == "basic" and _BASE64.fullmatch(credentials):
        user, _, password = base64.b64decode(credentials).decode(errors="replace").partition(":")
        yield from _login_spellings(user, password)


def _label_of(name: str) -> str:
    return rf"\b{re.escape(name)}{_ASSIGNS}"
