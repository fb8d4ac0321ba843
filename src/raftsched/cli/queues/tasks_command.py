"""`raftsched tasks`: compares each handler's rate, failures and times with those of the day before."""

import shlex
from collections.abc import Callable
from datetime import timedelta

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.scope import OneValue
from raftsched.cli.parsing.values import NON_EMPTY, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import duration_ms, local_time, print_json, print_table
from raftsched.cli.printing.responses import print_more
from raftsched.cli.printing.sparklines import sparkline
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import HandlerFigures, HandlerOrder, HandlerPeriods, HandlerStats
from raftsched.model.phrases import counted, rough_duration

_PERIODS = {"10m": timedelta(minutes=10), "1h": timedelta(hours=1), "24h": timedelta(days=1)}
_ORDERS = {order.lower(): order for order in HandlerOrder if order != HandlerOrder.UNSPECIFIED}
_CHART_WIDTH = 12


@click.command("tasks", epilog=EXIT_CODES_HELP)
@click.argument("text", required=False, default="")
@click.option(
    "--namespace", cls=OneValue, type=NON_EMPTY, default="*", help="Namespace to show.  [default: '*' for all]"
)
@click.option(
    "--period",
    type=click.Choice([*_PERIODS]),
    help="Period that ends now.  [default: 24h, or less if the history is short]",
)
@click.option("--sort", type=click.Choice([*_ORDERS]), default="slowdown", show_default=True, help="Order of the rows.")
@click.option("--limit", type=WholeNumber(1, 100_000), default=30, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def tasks(connection: Connection, text: str, namespace: str, period: str | None, sort: str, limit: int) -> None:
    """Show which task has become slower, fails or waits.

    Each handler has a line with its figures, and with those of the day before in parentheses. Handlers that have
    become at least twice as slow come first. TEXT selects the handlers whose name contains it. The median and p95 run
    times are accurate to 10%.

    \b
    Examples:
      raftsched tasks
      raftsched tasks mail --period 1h --sort p95
    """
    with connection.client() as client:
        report = client.handler_stats(
            namespace=namespace,
            text=text,
            period=_PERIODS[period] if period else None,
            order=_ORDERS[sort],
            limit=limit,
            linearizable=True,
        )
    if connection.as_json:
        print_json(report)
        return
    print_table(
        ("task", "slower", "rate", "failed", "wait", "median", "p95", "slot time", "trend"),
        map(_row, report.handlers),
        empty="no matching task has run in that time",
        title=_title(report.periods),
    )
    if report.total > limit:
        print_more(limit, "--limit")
    slower = [(one, one.slowdown) for one in report.handlers if one.slowdown]
    for one, change in slower:
        click.echo(
            f"\n{_name(one)} is {_factor(change.factor)} slower since {local_time(change.start_time)}:"
            f" a median of {_time(change.median)} in {counted(change.runs, 'run')},"
            f" against {_time(change.earlier_median)} in the {counted(change.earlier_runs, 'run')} before"
        )
    for one, _ in slower[:1]:
        options = shlex.join(["--namespace", one.namespace, "--handler", one.handler])
        click.echo(f"\nto see the executions of {_name(one)}:\n  raftsched execution list {options}")


def _title(periods: HandlerPeriods) -> str:
    current = f"the last {rough_duration(duration_ms(periods.end_time - periods.start_time))}"
    if periods.before_time is None:
        return f"{current}; there is no earlier history"
    return f"{current} (and the {rough_duration(duration_ms(periods.start_time - periods.before_time))} before)"


def _row(one: HandlerStats) -> tuple[str, ...]:
    def both(show: Callable[[HandlerFigures], str]) -> str:
        return f"{show(one.current)} ({show(one.before)})" if one.before else show(one.current)

    return (
        _name(one),
        _factor(one.slowdown.factor) if one.slowdown else "",
        both(lambda figures: _rate(figures.attempts_per_s)),
        both(lambda figures: _percent(figures.failed / figures.attempts) if figures.attempts else "-"),
        both(lambda figures: _time(figures.mean_wait)),
        both(lambda figures: _time(figures.median)),
        both(lambda figures: _time(figures.p95)),
        both(lambda figures: _percent(figures.slot_share)),
        _trend(one),
    )


def _trend(one: HandlerStats) -> str:
    """Charts the medians of the steps that have attempts. If there are too many, a bar shows the largest of several."""
    medians = [median for median, attempts in zip(one.steps.median_ms, one.steps.attempts, strict=True) if attempts]
    each = -(-len(medians) // _CHART_WIDTH) or 1
    return sparkline([max(medians[start : start + each]) for start in range(0, len(medians), each)])


def _name(one: HandlerStats) -> str:
    return one.handler if one.namespace == "default" else f"{one.namespace}/{one.handler}"


def _factor(factor: float) -> str:
    return f"{factor:,.0f}x" if factor >= 10 else f"{factor:.2g}x"


def _rate(per_s: float) -> str:
    for unit, seconds in (("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)):
        if (amount := per_s * seconds) >= 1 or (amount and unit == "d"):
            return f"{amount:,.0f}/{unit}" if amount >= 10 else f"{amount:.2g}/{unit}"
    return "0"


def _percent(share: float) -> str:
    return "<0.1%" if 0 < share < 0.001 else f"{share:.0%}" if share >= 0.1 else f"{100 * share:.2g}%"


def _time(length: timedelta | None) -> str:
    if length is None:
        return "-"
    length_ms = duration_ms(length)
    if length_ms < 10_000:
        return f"{length_ms}ms" if length_ms < 1_000 else f"{length_ms / 1_000:.1f}s"
    return rough_duration(length_ms)
