"""Reads a payload as text, for previews and for searches.

A payload is decoded as UTF-8. If it begins like JSON, its escapes are decoded too, because encoders differ in what they
escape: `M\\u00fcller` reads as `Müller`, and `a\\/b` as `a/b`.
"""

import codecs
import json
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import accumulate

PREVIEW_LENGTH = 200
# A character takes at most 12 bytes, as two escapes. The further one shows whether the preview is cut.
PREVIEW_BYTES = 12 * (PREVIEW_LENGTH + 2)
_BINARY_PREVIEW_BYTES = 32
# A large payload is searched in parts. This many characters of each are searched again with the next part.
_OVERLAP = 1_024

_JSON_START = re.compile(rb'\s*[{\["]')
_NO_ESCAPE = re.compile(r'\\(?!["/bfnrt]|u[0-9a-fA-F]{4})')
# The end of a part may be an incomplete escape, or the first half of a surrogate pair.
_OPEN_ESCAPE = re.compile(r"(\\u[dD][89abAB]..)?(\\(u.{0,3})?)?\Z")
_OPEN_ESCAPE_MAX_LENGTH = 11
_BACKSLASH = "\\u005c"
_SEPARATOR = re.compile(r'[\s"]*([:=,])[\s"]*')
_PADDING = r'[\s"]*+'
_NO_VALUE = re.compile(r'(\A[\s",]*|[:=][\s"]*)\Z')
# An excerpt extends a match to the ends of its value, by at most this many characters on each side.
_CONTEXT = 40
_IN_VALUE = re.compile(r"""[^"'{}\[\](),\x00-\x1f]*""")
# Applies to reversed text: the beginning of a value, and then the name before it.
_BEFORE = re.compile(r"""((?:(?!\s*:\s*["'])[^"'{}\[\](),\x00-\x1f])*)(?:["']?\s*:\s*["']([^"']*))?""")
_decode_json = json.JSONDecoder(strict=False).raw_decode


class Phrase:
    """The text that a search looks for, ignoring case.

    Blanks and double quotes next to `:`, `=` and `,` are ignored too, and `=` equals `:`. So `order_id=4711` is found
    in `{"order_id": "4711"}`.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        pieces = _SEPARATOR.split(text.casefold())
        pieces[::2] = map(re.escape, pieces[::2])
        pieces[1::2] = [_PADDING + ("," if one == "," else "[:=]") + _PADDING for one in pieces[1::2]]
        self._search = re.compile("".join(pieces).removeprefix(_PADDING)).search

    def is_in(self, text: str) -> bool:
        return self._search(text.casefold()) is not None

    def is_in_payload(self, payload: bytes) -> bool:
        text = payload.decode(errors="replace")
        if "\\" in text and _JSON_START.match(payload):
            text = _unescaped(text.replace("\\\\", _BACKSLASH))
        return self._search(text.casefold()) is not None

    def is_in_parts(self, parts: Iterable[bytes]) -> bool:
        """Like `is_in_payload`, for consecutive parts. No single step then holds the GIL for long."""
        return any(map(self.is_in, _overlapping(parts)))

    def excerpt(self, text: str) -> str:
        """Returns the first match with the rest of its value and that value's name, or "" if there is no match.

        The phrase `4711` gives `order_id=47110` for `{"order_id": 47110}`. Case, and the padding that a search ignores,
        make no difference to an excerpt.
        """
        return self._excerpt([text])

    def excerpt_of_parts(self, parts: Iterable[bytes]) -> str:
        return self._excerpt(_overlapping(parts))

    def _excerpt(self, texts: Iterable[str]) -> str:
        found = None
        for text in map(str.casefold, texts):
            found = self._search(text) or found
            # The value of a match at the end of a part may continue in the next part.
            if found and found.end() + _CONTEXT <= len(found.string):
                break
        if found is None:
            return ""
        before = _BEFORE.match(found.string[max(0, found.start() - 2 * _CONTEXT) : found.start()][::-1])
        after = _IN_VALUE.match(found.string, found.end(), found.end() + _CONTEXT)
        left = right = ""
        if before and _IN_VALUE.fullmatch(self._text[0]):
            left = (f"{before[1]}={before[2]}" if before[2] else before[1])[:_CONTEXT][::-1].lstrip()
        if after and _IN_VALUE.fullmatch(self._text.rstrip()[-1:]):
            right = after[0].rstrip()
        return (left + self._text + right).encode(errors="replace").decode()


phrase_of = lru_cache(maxsize=64)(Phrase)


def lacks_value(text: str) -> bool:
    """Whether a phrase has only blanks, quotes and separators, or ends where a value should follow: `order_id=`."""
    return _NO_VALUE.search(text) is not None


def preview(beginning: bytes) -> str:
    """Returns the text that lists show for a payload, given its first PREVIEW_BYTES. It ends in "…" if it is cut."""
    if _is_binary(beginning):
        return f"(binary) {beginning[:_BINARY_PREVIEW_BYTES].hex(' ')}" + "…" * (len(beginning) > _BINARY_PREVIEW_BYTES)
    text = "".join(_texts([beginning]))
    # JSON can spell half of a surrogate pair, which UTF-8 cannot encode.
    return text[:PREVIEW_LENGTH].encode(errors="replace").decode() + "…" * (len(text) > PREVIEW_LENGTH)


def _is_binary(beginning: bytes) -> bool:
    try:
        return "\0" in codecs.getincrementaldecoder("utf-8")().decode(beginning, len(beginning) < PREVIEW_BYTES)
    except UnicodeDecodeError:
        return True


def _overlapping(parts: Iterable[bytes]) -> Iterator[str]:
    return accumulate(_texts(parts), lambda before, text: before[-_OVERLAP:] + text)


def _texts(parts: Iterable[bytes]) -> Iterator[str]:
    """Decodes the parts of a payload. A character or an escape may lie in two of them."""
    decoder, is_json, rest = codecs.getincrementaldecoder("utf-8")("replace"), None, ""
    for part in parts:
        if is_json is None and part.strip():
            is_json = _JSON_START.match(part) is not None
        text = rest + decoder.decode(part)
        if is_json:
            text = text.replace("\\\\", _BACKSLASH)
            found = _OPEN_ESCAPE.search(text, max(0, len(text) - _OPEN_ESCAPE_MAX_LENGTH))
            assert found, "the pattern matches the empty end of any text"
            text, rest = _unescaped(text[: found.start()]), found[0]
        yield text
    yield _unescaped(rest) + decoder.decode(b"", True)


def _unescaped(text: str) -> str:
    """Decodes the JSON escapes in a text whose escaped backslashes were replaced by _BACKSLASH.

    A backslash that begins no escape stays.
    """
    quoted = _NO_ESCAPE.sub(lambda _: _BACKSLASH, text).replace('\\"', '"').replace('"', '\\"')
    decoded: str = _decode_json(f'"{quoted}"')[0]
    return decoded
