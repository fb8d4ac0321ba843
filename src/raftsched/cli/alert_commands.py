"""`raftsched alert`: lists alerts, and manages the rules that raise them and the channels that deliver them."""

import os
from collections.abc import Sequence

import click
from click.core import ParameterSource

from raftsched.cli.connection import Connection, connects, connects_to_read
from raftsched.cli.parsing.input_warnings import exposed_secret, warn
from raftsched.cli.parsing.names import JOB, any_namespace
from raftsched.cli.parsing.scope import OneValue, required_labels
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, PAIR, Keyword, WholeNumber, enum_choice
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, Failure
from raftsched.cli.printing.output import (
    duration_ms,
    local_time,
    print_json,
    print_table,
    to_json_value,
)
from raftsched.cli.printing.responses import print_list, print_response
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import (
    Alert,
    AlertChannel,
    AlertDelivery,
    AlertKind,
    AlertRule,
    ChannelHealth,
    ChannelState,
    DeliveryState,
    SkipReason,
    new_webhook_secret,
)
from raftsched.common.escapes import escape_controls
from raftsched.model import alerts
from raftsched.model.durations import format_duration
from raftsched.model.error_patterns import cause_line, warning_line

_KIND = Keyword([alerts.kind_name(kind).lower() for kind in sorted((*alerts.IMMEDIATE_KINDS, *alerts.TIMED_KINDS))])
_limit_option = click.option(
    "--limit", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows."
)
_namespace_option = click.option(
    "--namespace", cls=OneValue, type=NON_EMPTY, help="Namespace of the rule.  [default: the token's, or default]"
)
_any_namespace_option = click.option(
    "--namespace", type=any_namespace, metavar="TEXT", help="Match this namespace.  [default: all]"
)


@click.group("alert", epilog=EXIT_CODES_HELP)
def alert() -> None:
    """List alerts, and manage their rules and channels.

    A rule watches jobs and raises alerts. A channel delivers them by webhook or e-mail. Alarms about the cluster
    itself, such as a full disk, are built in and need no rule.
    """


@alert.group("rule", epilog=EXIT_CODES_HELP)
def rule() -> None:
    """Manage the rules that watch jobs."""


@alert.group("channel", epilog=EXIT_CODES_HELP)
def channel() -> None:
    """Manage webhooks and e-mail addresses."""


@alert.command("list", epilog=EXIT_CODES_HELP)
@click.option("--resolved", is_flag=True, help="List the resolved alerts instead, newest first.")
@click.option("--job", type=JOB, metavar="JOB", help="Match the job with this id or name.")
@_any_namespace_option
@_limit_option
@connects_and_watches
def list_alerts(
    connection: Connection, resolved: bool, job: int | str | None, namespace: str | None, limit: int
) -> None:
    """List the open alerts and alarms, each with what to do next.

    \b
    Examples:
      raftsched alert list
      raftsched alert list --resolved --job nightly-report
    """
    with connection.client() as client:
        found = client.alerts(resolved=resolved, job=job, namespace=namespace or "")
        print_list(connection, "alerts", found, limit, _print_alerts)


@rule.command("put", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@click.argument("kind", type=_KIND, metavar="KIND")
@click.option("--job", cls=OneValue, type=JOB, metavar="JOB", help="Watch only the job with this id or name.")
@click.option(
    "--label",
    "labels",
    type=PAIR,
    multiple=True,
    metavar="KEY=VALUE",
    help="Watch only jobs with this label; repeat for several.",
)
@click.option("--queue", cls=OneValue, type=NON_EMPTY, help="Watch only jobs of this queue.")
@click.option("--handler", cls=OneValue, type=NON_EMPTY, help="Watch only jobs of this handler.")
@click.option(
    "--threshold", "threshold_ms", type=DURATION, metavar="DURATION", help="Time limit of the KIND, such as 10m."
)
@click.option(
    "--failures",
    type=WholeNumber(1, alerts.FAILURES_MAX),
    metavar="N",
    help="For repeated_failures: the number of failed attempts in a row.  [default: 3]",
)
@click.option(
    "--reason",
    "reasons",
    type=enum_choice(SkipReason),
    multiple=True,
    metavar="REASON",
    help="Skip reason to alert on; repeat for several.  [default: overlap, catch_up, start_deadline, upstream]",
)
@click.option(
    "--channel",
    "channels",
    type=NON_EMPTY,
    multiple=True,
    metavar="NAME",
    help="Channel to notify; repeat for several.",
)
@_namespace_option
@connects
def put_rule(
    connection: Connection,
    name: str,
    kind: str,
    job: int | str | None,
    labels: tuple[tuple[str, str], ...],
    queue: str | None,
    handler: str | None,
    threshold_ms: int | None,
    failures: int | None,
    reasons: tuple[str, ...],
    channels: tuple[str, ...],
    namespace: str | None,
) -> None:
    """Create or replace a rule.

    A rule watches every job of its namespace, unless options narrow it down. KIND is one of:

    \b
      starts_late        a run started more than --threshold after its scheduled time
      never_started      a run has still not started --threshold after its scheduled time
      runs_too_long      an attempt has been running for --threshold
      silent             the job has not succeeded --threshold after its scheduled time
      repeated_failures  --failures attempts in a row have failed
      dead_letter        a run has failed permanently
      skipped            an occurrence was skipped for a --reason

    \b
    Examples:
      raftsched alert rule put dead dead_letter --channel ops
      raftsched alert rule put backup silent --job backup --threshold 2h
      raftsched alert rule put skips skipped --label team=billing
    """
    with connection.client(namespace or "") as client:
        stored = client.put_alert_rule(
            name,
            AlertKind(kind.upper()),
            job=job,
            labels=required_labels(labels),
            queue=queue or "",
            handler=handler or "",
            threshold=None if threshold_ms is None else threshold_ms / 1000,
            failures=failures or 0,
            skip_reasons=[SkipReason(reason.upper()) for reason in reasons],
            channels=channels,
        )
    print_response(connection, stored, lambda: _print_rules([stored]))


@rule.command("list", epilog=EXIT_CODES_HELP)
@_any_namespace_option
@_limit_option
@connects_to_read
def list_rules(connection: Connection, namespace: str | None, limit: int) -> None:
    """List the rules.

    \b
    Examples:
      raftsched alert rule list
    """
    with connection.client() as client:
        print_list(
            connection, "rules", client.alert_rules(namespace=namespace or "", linearizable=True), limit, _print_rules
        )


@rule.command("delete", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@_namespace_option
@connects
def delete_rule(connection: Connection, name: str, namespace: str | None) -> None:
    """Delete a rule and resolve its open alerts.

    \b
    Examples:
      raftsched alert rule delete backup
    """
    with connection.client(namespace or "") as client:
        client.delete_alert_rule(name)
    _print_deleted(connection, "rule", name)


@channel.command("put", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@click.option("--url", type=NON_EMPTY, metavar="URL", help="Webhook to post to.  [default: RAFTSCHED_WEBHOOK_URL]")
@click.option(
    "--secret",
    type=NON_EMPTY,
    envvar="RAFTSCHED_WEBHOOK_SECRET",
    metavar="SECRET",
    help="Secret that signs the webhook's messages.  [default: RAFTSCHED_WEBHOOK_SECRET, else a new one, shown once]",
)
@click.option(
    "--secret-file",
    type=NON_EMPTY,
    metavar="NAME",
    help="File in the nodes' secrets_dir that holds the secret instead.",
)
@click.option("--email", type=NON_EMPTY, metavar="ADDRESS", help="E-mail address to write to.")
@click.option("--cluster-alarms", is_flag=True, help="Also deliver the cluster's alarms, such as a full disk.")
@connects
def put_channel(
    connection: Connection,
    name: str,
    url: str | None,
    secret: str | None,
    secret_file: str | None,
    email: str | None,
    cluster_alarms: bool,
) -> None:
    """Create or replace a channel.

    The nodes' settings must allow the address, under [alerts]. When you replace a channel, give its old secret again to
    keep it. Other users of this machine can see options in the process list, so pass the secret, and a URL that
    contains one, in RAFTSCHED_WEBHOOK_SECRET and RAFTSCHED_WEBHOOK_URL.

    \b
    Examples:
      raftsched alert channel put ops --url https://example.com/hooks/ops
      raftsched alert channel put mail --email ops@example.com --cluster-alarms
    """
    if click.get_current_context().get_parameter_source("secret") is ParameterSource.COMMANDLINE:
        warn(exposed_secret("--secret", "RAFTSCHED_WEBHOOK_SECRET"))
    if url and "?" in url:
        warn(exposed_secret("the query of --url", "RAFTSCHED_WEBHOOK_URL"))
    if not url and not email:
        url = os.environ.get("RAFTSCHED_WEBHOOK_URL")
    if bool(url) == bool(email):
        raise click.UsageError("give either --url or --email")
    generated = new_webhook_secret() if url and not secret and not secret_file else ""
    with connection.client() as client:
        stored = client.put_alert_channel(
            name,
            url=url or "",
            secret=(secret or generated) if url else "",
            secret_file=secret_file or "",
            email=email or "",
            cluster_alarms=cluster_alarms,
        )
    if connection.as_json:
        print_json({**to_json_value(stored), "secret": generated or None})
        return
    _print_channels([stored])
    if generated:
        click.echo(f"\nGive this secret to the receiver. It is not shown again:\n{generated}")


@channel.command("list", epilog=EXIT_CODES_HELP)
@_limit_option
@connects
def list_channels(connection: Connection, limit: int) -> None:
    """List the channels with their states, without their secrets.

    \b
    Examples:
      raftsched alert channel list
    """
    with connection.client() as client:
        print_list(connection, "channels", client.alert_channels(linearizable=True), limit, _print_channels)


@channel.command("delete", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@connects
def delete_channel(connection: Connection, name: str) -> None:
    """Delete a channel that no rule uses.

    \b
    Examples:
      raftsched alert channel delete ops
    """
    with connection.client() as client:
        client.delete_alert_channel(name)
    _print_deleted(connection, "channel", name)


@channel.command("test", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@connects
def send_test(connection: Connection, name: str) -> None:
    """Send a test message, and wait for the outcome.

    A channel stops after a permanent failure, such as HTTP 410. If the test message is delivered, it resumes sending.

    \b
    Examples:
      raftsched alert channel test ops
    """
    with connection.client() as client:
        delivery = client.test_alert_channel(name)
        attempt = delivery.attempts[-1]
        if delivery.state != DeliveryState.DELIVERED:
            raise Failure(f"node {attempt.node} could not deliver the message: {escape_controls(attempt.error)}")
    print_response(connection, delivery, f"node {attempt.node} delivered the message {delivery.message_id}")


@channel.command("history", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY)
@_limit_option
@connects_and_watches
def history(connection: Connection, name: str, limit: int) -> None:
    """List a channel's messages, newest first.

    \b
    Examples:
      raftsched alert channel history ops
    """
    with connection.client() as client:
        print_list(connection, "deliveries", client.alert_deliveries(name, linearizable=True), limit, _print_deliveries)


def _print_deleted(connection: Connection, noun: str, name: str) -> None:
    print_response(connection, {"name": name, "deleted": True}, f"there is no {noun} {name} any more")


def _print_alerts(found: Sequence[Alert]) -> None:
    paragraphs = []
    for one in found:
        origin = f"rule {one.namespace}/{one.rule}" if one.rule else "cluster alarm"
        next_step = f"Resolved at {local_time(one.resolve_time)}" if one.resolve_time else one.next_step
        head = f"alert {one.id}  {local_time(one.raise_time)}  {origin}"
        cause = warning_line(one.error) if one.kind is AlertKind.STANDARD_ERROR else cause_line(one.error)
        paragraphs.append("\n  ".join(filter(None, (head, one.message, cause, next_step))))
    click.echo(escape_controls("\n\n".join(paragraphs)) or "there are no alerts")


def _print_rules(found: Sequence[AlertRule]) -> None:
    rows = [(one.namespace, one.name, _condition(one), _watched(one), ", ".join(one.channels)) for one in found]
    print_table(("namespace", "name", "condition", "jobs", "channels"), rows, empty="there are no rules")


def _condition(one: AlertRule) -> str:
    detail = (
        format_duration(duration_ms(one.threshold)) if one.threshold else one.failures or ", ".join(one.skip_reasons)
    )
    return f"{one.kind} {detail}".strip().lower()


def _watched(one: AlertRule) -> str:
    parts = [
        f"{noun} {name}" for noun, name in (("job", one.job), ("queue", one.queue), ("handler", one.handler)) if name
    ]
    return ", ".join([*parts, *(f"{key}={value}" for key, value in one.labels.items())]) or "all"


def _print_channels(found: Sequence[AlertChannel]) -> None:
    rows = [
        (
            one.name,
            one.email or f"{one.url}/…",
            "yes" if one.cluster_alarms else "no",
            one.health.state if one.health else "",
        )
        for one in found
    ]
    print_table(("name", "address", "cluster alarms", "state"), rows, empty="there are no channels")
    for one in found:
        if one.health and one.health.error:
            click.echo(escape_controls(_describe_channel_failure(one.name, one.health)))


def _describe_channel_failure(name: str, health: ChannelHealth) -> str:
    since = f" since {local_time(health.since_time)}" if health.since_time else ""
    if health.state == ChannelState.STOPPED:
        next_step = f"Its messages wait. Fix the cause, then start it again: raftsched alert channel test {name}"
    elif health.retry_time:
        next_step = f"Its messages wait until {local_time(health.retry_time)}."
    else:
        next_step = f"See its messages: raftsched alert channel history {name}"
    return f"\nThe channel {name} has delivered nothing{since}: {health.error}\n  {next_step}"


def _print_deliveries(found: Sequence[AlertDelivery]) -> None:
    rows = [
        (
            one.create_time,
            one.type.replace(".", f" {one.alert.id} ") if one.alert else one.type,
            one.state,
            one.attempt_count,
            one.attempts[-1].error if one.attempts else "",
        )
        for one in found
    ]
    print_table(("time", "message", "state", "attempts", "error"), rows, empty="the channel has had no messages")
