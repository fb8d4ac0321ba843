"""Prints the result of `raftsched apply` as text: a line for each changed resource, its changed fields, and totals."""

from collections import Counter
from collections.abc import Sequence

import click

from raftsched.cli.apply.interpreted_times import InterpretedTimes
from raftsched.client import Ensured, EnsureOutcome
from raftsched.common.escapes import escape_controls

_SIGNS = {
    EnsureOutcome.CREATED: ("+", "green"),
    EnsureOutcome.REVIVED: ("+", "green"),
    EnsureOutcome.UPDATED: ("~", "yellow"),
    EnsureOutcome.REPLACED: ("~", "yellow"),
    EnsureOutcome.PRUNED: ("-", "red"),
}
_NOTES = {EnsureOutcome.ALREADY_RAN: "already ran", EnsureOutcome.IN_USE: "kept for other jobs"}


def print_results(results: Sequence[Ensured], *, dry_run: bool, read: InterpretedTimes) -> None:
    """Prints each resource (job, workflow, calendar or limit) that is not simply unchanged, or that stays paused, and
    then the totals.

    In a dry run, `read` has each resource's durations and dates in words, such as "6 minutes" for "6M". These lines are
    printed below the resource.
    """
    for result in results:
        if result.outcome != EnsureOutcome.UNCHANGED or result.paused:
            print_result(result, dry_run=dry_run)
            for path, words in read.get((result.kind, result.name), {}).items():
                click.echo(f"    {_shown(path)} is read as {words}")
    counts = Counter(_outcome_text(result, dry_run) for result in results)
    totals = ", ".join(f"{count:,} {words}" for words, count in sorted(counts.items())) or "nothing to apply"
    click.echo(f"dry run: {totals}" if dry_run else totals)


def print_result(result: Ensured, *, dry_run: bool) -> None:
    """Prints a resource's outcome, and the old and new value of each changed field."""
    sign, colour = _SIGNS.get(result.outcome, ("=", None))
    line = f"{sign} {result.kind.lower()} {_shown(result.name)}: {_outcome_text(result, dry_run)}"
    click.secho(
        line + (f" (id {result.id})" if result.id else "") + (", stays paused" if result.paused else ""), fg=colour
    )
    for one in result.differences:
        click.echo(f"    {_shown(one.field)}: {_shown(one.before)} -> {_shown(one.after)}")


def _outcome_text(result: Ensured, dry_run: bool) -> str:
    words = _NOTES.get(result.outcome, result.outcome.lower())
    return f"to be {words}" if dry_run and result.changed else words


def _shown(text: str) -> str:
    return escape_controls(text).replace("\n", "\\n") or "(none)"
