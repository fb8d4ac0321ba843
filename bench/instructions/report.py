"""Compares the counts of two sides, and formats them as a table."""

from collections.abc import Mapping

# A load may grow by this fraction before the comparison fails.
TOLERANCE = 0.02
# Parts below this fraction of the total, on both sides, share one row.
_SMALL = 0.002

Counts = Mapping[str, int]


def has_grown(before: Counts, after: Counts) -> bool:
    return sum(after.values()) > sum(before.values()) * (1 + TOLERANCE)


def table(title: str, names: tuple[str, str], before: Counts, after: Counts, size: int) -> str:
    """Has a row for each part, largest first, and one for the total. The counts are divided by `size`."""
    totals = sum(before.values()), sum(after.values())
    pairs = {part: (before.get(part, 0), after.get(part, 0)) for part in sorted({*before, *after})}
    small = [pairs.pop(part) for part, pair in list(pairs.items()) if max(pair) < _SMALL * min(totals)]
    rows = sorted(pairs.items(), key=lambda row: -max(row[1]))
    if small:
        rows.append(("other", (sum(old for old, _ in small), sum(new for _, new in small))))
    lines = [title, f"  {'':<16}{names[0]:>14}{names[1]:>14}{'ratio':>8}"]
    for part, (old, new) in [*rows, ("total", totals)]:
        ratio = f"{new / old:.4f}" if old else "new"
        lines.append(f"  {part:<16}{round(old / size):>14,}{round(new / size):>14,}{ratio:>8}")
    if has_grown(before, after):
        lines[-1] += f"  GREW by more than {TOLERANCE * 100:g} %"
    return "\n".join(lines)
