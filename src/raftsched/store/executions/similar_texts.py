"""Compresses a list of texts that differ little, such as the errors of many jobs during one outage.

The packed form, a *column*, has a template with holes, followed by each text's fillings for the holes. For example, "no
user 17" and "no user 42" become the template "no user _" with the fillings "17" and "42". Equal texts need no holes and
no fillings, so a plain text is a valid column too. The two separators are bytes that never occur in UTF-8.
"""

from collections.abc import Sequence
from itertools import chain, repeat, zip_longest

_HOLE, _NEXT = b"\xfe", b"\xff"
_TO_SPACES = bytes.maketrans(_HOLE + _NEXT, b"  ")


def pack(texts: Sequence[str]) -> bytes:
    """Packs one or more texts into a column. Each line of the template gets at most one hole."""
    template: list[bytes] = []
    holes: list[list[bytes]] = []
    # The errors of one outage often differ only in their first line. All later lines are then compared as one piece,
    # which is faster.
    _, line_break, rest = texts[0].partition("\n")
    if not line_break:
        by_line = [[*texts]]
    elif all(map(str.endswith, texts, repeat(line_break + rest))):
        end_at = -len(line_break + rest)
        by_line = [[text[:end_at] for text in texts], [rest]]
    else:
        breaks = min([text.count("\n") for text in texts])
        by_line = list(map(list, zip(*[text.split("\n", breaks) for text in texts], strict=True)))
    for lines in by_line:
        if lines.count(lines[0]) == len(lines):
            template.append(lines[0].encode())
            continue
        start = _common_start(lines)
        rests = [line.removeprefix(start) for line in lines]
        end = _common_end(rests)
        template.append(start.encode() + _HOLE + end.encode())
        holes.append([rest.removesuffix(end).encode() for rest in rests])
    fillings = holes[0] if len(holes) == 1 else map(_HOLE.join, zip(*holes, strict=True))
    return _NEXT.join([b"\n".join(template), *fillings])


def _common_start(texts: Sequence[str]) -> str:
    lowest, highest = min(texts), max(texts)
    return next((lowest[:at] for at, character in enumerate(lowest) if character != highest[at]), lowest)


def _common_end(texts: Sequence[str]) -> str:
    end = texts[0]
    for text in texts:
        if not text.endswith(end) and not (end := _common_start([end[::-1], text[::-1]])[::-1]):
            break
    return end


class Texts:
    """Reads the texts of a column from `pack`."""

    def __init__(self, column: bytes) -> None:
        self._template, *self._fillings = column.split(_NEXT)
        self._pieces = self._template.split(_HOLE)

    def text(self, at: int) -> bytes:
        if not self._fillings:
            return self._template
        fillings = self._fillings[at].split(_HOLE)
        if len(fillings) == len(self._pieces) - 1 == 1:
            return fillings[0].join(self._pieces)
        pairs = zip_longest(self._pieces, fillings, fillvalue=b"")
        return b"".join(chain.from_iterable(pairs))

    def all(self, count: int) -> list[bytes]:
        """Returns the texts of a column that has this many."""
        if len(self._pieces) - 1 == 1 and self._fillings and _HOLE not in b"".join(self._fillings):
            return [filling.join(self._pieces) for filling in self._fillings]
        return list(map(self.text, range(count)))

    def part(self, start: int, stop: int) -> bytes:
        """Returns the column of the texts from `start` to before `stop`. The column of a single text is that text."""
        return self.text(start) if stop == start + 1 else _NEXT.join([self._template, *self._fillings[start:stop]])


def is_valid(column: bytes, count: int, max_bytes: int) -> bool:
    """Whether the column is well formed, with `count` texts in UTF-8 of at most `max_bytes` each."""
    try:
        column.translate(_TO_SPACES).decode()
    except UnicodeDecodeError:
        return False
    template, *fillings = column.replace(_HOLE, b"").split(_NEXT)
    is_whole = len(fillings) == (count if _HOLE in column else 0) and count > 0
    return is_whole and len(template) + max(map(len, fillings), default=0) <= max_bytes
