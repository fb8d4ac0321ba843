"""Plots time series, such as the progress of a throughput run or the growth of memory, as PNG files."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import matplotlib as mpl
from matplotlib.figure import Figure

# Curves are downsampled to about this many points, which is more than the image has pixels across.
MAX_POINTS = 2_000


def draw(
    path: Path,
    title: str,
    curves: Mapping[str, Sequence[tuple[float, float]]],
    *,
    x_label: str = "seconds after the due time",
    y_label: str = "executions",
) -> None:
    """Writes a PNG with one line per curve. `x_label` and `y_label` are the labels of the x and y axes."""
    with mpl.rc_context({"font.size": 9}):
        figure = Figure(figsize=(7, 4), layout="constrained")
        axes = figure.subplots()
        for label, points in curves.items():
            step = max(1, len(points) // MAX_POINTS)
            shown = [*points[::step], *points[-1:]]
            axes.plot([second for second, _ in shown], [count for _, count in shown], label=label)
        axes.set_title(title)
        axes.set_xlabel(x_label)
        axes.set_ylabel(y_label)
        axes.set_xlim(left=0)
        axes.set_ylim(bottom=0)
        axes.grid(alpha=0.3)
        axes.legend()
        figure.savefig(path, dpi=120)
