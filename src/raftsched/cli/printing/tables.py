"""Lays out text tables. Cells are never wrapped to fit: columns that exceed the terminal's width move below
their row.
"""

from collections.abc import Iterator, Sequence
from itertools import accumulate, zip_longest

from rich.console import Console
from rich.text import Text

_GAP = "  "
_INDENT = "    "


def table_lines(columns: Sequence[str], rows: Sequence[Sequence[Text]], terminal: Console | None = None) -> list[Text]:
    """Returns the lines of a table, without trailing blanks. With a `terminal`, they fit its width."""
    header = [Text(column, style="bold") for column in columns]
    widths = [
        max(line.cell_len for cell in column for line in _lines(cell)) for column in zip(header, *rows, strict=True)
    ]
    if terminal is not None:
        ends = accumulate(width + len(_GAP) for width in widths)
        del widths[max(1, sum(end - len(_GAP) <= terminal.width for end in ends)) :]
    lines = list(_aligned(header, widths))
    for row in rows:
        lines += _aligned(row, widths)
        if terminal is not None:
            lines += _below(columns[len(widths) :], row[len(widths) :], terminal)
    for line in lines:
        line.rstrip()
    return lines


def _lines(cell: Text) -> list[Text]:
    return list(cell.split()) if "\n" in cell.plain else [cell]


def _aligned(row: Sequence[Text], widths: Sequence[int]) -> Iterator[Text]:
    for parts in zip_longest(*map(_lines, row[: len(widths)]), fillvalue=Text()):
        line = Text()
        for part, width in zip(parts, widths, strict=True):
            line.append_text(part).append(" " * (width - part.cell_len) + _GAP)
        yield line


def _below(columns: Sequence[str], cells: Sequence[Text], terminal: Console) -> list[Text]:
    """Returns indented lines of "column: value", with as many pairs on a line as fit."""
    width = max(terminal.width - len(_INDENT), 20)
    lines: list[Text] = []
    for column, cell in zip(columns, cells, strict=True):
        if cell.plain in ("", "-"):
            continue
        pair = Text.assemble((f"{column}: ", "dim"), Text(", ").join(_lines(cell)))
        if lines and lines[-1].cell_len + len(_GAP) + pair.cell_len <= width:
            lines[-1].append(_GAP).append_text(pair)
        else:
            lines += pair.wrap(terminal, width)
    return [Text.assemble(_INDENT, line) for line in lines]
