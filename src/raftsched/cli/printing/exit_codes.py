"""Maps errors to exit codes and to advice, and prints them on standard error as text or JSON.

Commands raise Failure or let an SDK error escape. `exit_on_failure` catches both.
"""

import json
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NoReturn

import click

from raftsched.client import errors
from raftsched.client.transport.network import OTHER_HOST_ADVICE, is_for_other_host
from raftsched.common import masking
from raftsched.common.escapes import escape_controls
from raftsched.common.installation import OPERATOR_MODULES, NotInstalled, obstacle_to_server

# `main.py` explains these codes in `raftsched --help`.
ERROR = 1
USAGE = 2
NOT_FOUND = 3
CONFLICT = 4
UNAVAILABLE = 5
# Shells report Ctrl-C with this code.
INTERRUPTED = 130

EXIT_CODES_HELP = "See `raftsched --help` for the exit codes."

_EXIT_CODES: tuple[tuple[type[errors.RaftschedError], int], ...] = (
    (errors.InvalidField, USAGE),
    (errors.JobNotFound, NOT_FOUND),
    (errors.ExecutionNotFound, NOT_FOUND),
    (errors.UnknownName, NOT_FOUND),
    (errors.NameTaken, CONFLICT),
    (errors.JobKeyTaken, CONFLICT),
    (errors.IdempotencyConflict, CONFLICT),
    (errors.JobRunning, CONFLICT),
    (errors.JobFinished, CONFLICT),
    (errors.ExecutionFinished, CONFLICT),
    (errors.JobStateForbids, CONFLICT),
    (errors.EtagMismatch, CONFLICT),
    (errors.OverlapRefused, CONFLICT),
    (errors.OwnedByOther, CONFLICT),
    (errors.BackfillNotFound, NOT_FOUND),
    (errors.NotDeadLetter, CONFLICT),
    (errors.NoRetryWaiting, CONFLICT),
    (errors.ChannelNotFound, NOT_FOUND),
    (errors.ChannelInUse, CONFLICT),
    (errors.FeedPositionLost, CONFLICT),
    (errors.NoResult, CONFLICT),
    (errors.WorkflowNotFound, NOT_FOUND),
    (errors.Unavailable, UNAVAILABLE),
)
_EXIT_CODES_BY_REASON = {
    "MEMBER_EXISTS": CONFLICT,
    "NODE_NOT_FOUND": NOT_FOUND,
    "QUEUE_NOT_FOUND": NOT_FOUND,
    "CALENDAR_NOT_FOUND": NOT_FOUND,
    "GRANT_NOT_FOUND": NOT_FOUND,
    "CALENDAR_IN_USE": CONFLICT,
    "CALENDAR_CHANGED": CONFLICT,
    "MEMBERSHIP_CHANGE_IN_PROGRESS": CONFLICT,
    "LEADER_NOT_READY": UNAVAILABLE,
    "PEERS_MISSING": CONFLICT,
    "QUORUM_AT_RISK": CONFLICT,
    "CANNOT_LEAD": CONFLICT,
}

_FINISHED = "if it is a dead letter, a replay would run it again; to prevent that: raftsched dead-letter discard ID"
_ADVICE = {
    "FIELD_NOT_IMPLEMENTED": "leave that option out",
    "JOB_NOT_FOUND": "see the ids with: raftsched job list",
    "EXECUTION_NOT_FOUND": "see the ids with: raftsched job history JOB, or: raftsched dead-letter list",
    "UNKNOWN_NAME": "check the spelling against: raftsched job list",
    "NAME_TAKEN": "choose another --name, or change the existing job: raftsched job update NAME",
    "IDEMPOTENCY_CONFLICT": "use a new --request-id, or leave it out",
    "JOB_RUNNING": "pause a recurring job so that no new run starts (raftsched job pause JOB), wait until the running "
    "execution has ended (raftsched job history JOB) or stop it (raftsched execution cancel ID), then cancel again",
    "JOB_FINISHED": _FINISHED,
    "EXECUTION_FINISHED": _FINISHED,
    "JOB_STATE_FORBIDS": "see the job's state with: raftsched job get JOB",
    "ETAG_MISMATCH": "see the changes with: raftsched job get JOB, then try again with the new --etag",
    "OVERLAP_REFUSED": "wait until the run in progress has ended (raftsched job history JOB), or use --ignore-overlap",
    "BACKFILL_NOT_FOUND": "see the ids with: raftsched backfill list JOB",
    "DEPENDENCY_CYCLE": "remove one of these dependencies",
    "UNKNOWN_NODE": "name a node of the workflow in depends_on",
    "NO_RESULT": "see the execution's state with: raftsched execution get EXECUTION",
    "QUEUE_NOT_FOUND": "see the names with: raftsched queue list",
    "WORKFLOW_NOT_FOUND": "see the workflows with: raftsched workflow list",
    "OWNED_BY_OTHER": "choose another name, or move it to this application with --take-over",
    "CALENDAR_NOT_FOUND": "see the names with: raftsched calendar list",
    "CALENDAR_IN_USE": "cancel or update the jobs whose schedule uses it: raftsched job list",
    "CALENDAR_CHANGED": "repeat the command",
    "NOT_DEAD_LETTER": "see the dead letters with: raftsched dead-letter list",
    "UNAUTHENTICATED": "set RAFTSCHED_TOKEN or RAFTSCHED_TOKEN_FILE to a valid token",
    "PERMISSION_DENIED": "see your role, namespace and queues with: raftsched auth whoami",
    "GRANT_NOT_FOUND": "see the names with: raftsched token list",
    "OVERLOADED": "try again in a moment, with fewer requests at once",
    "DISK_FULL": "free up space on that node's disk, or name another node with --node",
    "DISKS_NEARLY_FULL": "delete jobs that are not needed any more (raftsched job delete JOB), or free up space on "
    "the nodes' disks; raftsched cluster status has an alarm until there is enough",
    "NO_QUORUM": "a majority of the nodes must run and reach each other: raftsched cluster status",
    "READ_TIMEOUT": "a majority of the nodes must run and reach each other: raftsched cluster status",
    "NODE_DRAINING": "name another node with --node",
    "NODE_DIVERGED": "name another node with --node. To rebuild the diverged node, stop it, run raftsched "
    "repair --data "
    "ITS_DIRECTORY, and start it",
    "NOT_A_MEMBER": "name another node with --node",
    "UNAVAILABLE": "start a node (raftsched dev), or name one that runs (--node or RAFTSCHED_NODES); "
    "nodes with TLS need the --tls options too",
    "DEADLINE_EXCEEDED": "repeat the command: it will not be done twice; --timeout sets how long to wait",
    "MEMBER_EXISTS": "see the nodes with: raftsched cluster status; to move one: raftsched cluster remove, then add",
    "NODE_NOT_FOUND": "see the nodes with: raftsched cluster status",
    "MEMBERSHIP_CHANGE_IN_PROGRESS": "try again once no node is a learner (raftsched cluster status); remove "
    "a learner that will never start",
    "LEADER_NOT_READY": "repeat the command in a moment",
    "QUORUM_AT_RISK": "start the nodes that are down, or add others first: raftsched cluster status",
    "CANNOT_LEAD": "name a node that votes, is connected and has caught up: raftsched cluster status",
    "OUTCOME_UNKNOWN": "repeat the command: it will not be done twice",
}


class Failure(Exception):
    """An expected error that ends the command with a message and an exit code, but no traceback.

    `reason` is the API's error reason, `field` the offending field, and `advice` what the user should do next.
    """

    def __init__(self, message: str, *, exit_code: int = ERROR, reason: str = "", field: str = "", advice: str = ""):
        self.message = masking.mask(message)
        self.exit_code = exit_code
        self.reason = reason
        self.field = field
        self.advice = advice
        super().__init__(self.message)


def failure_of(error: errors.RaftschedError, nodes: Sequence[str] = ()) -> Failure:
    """Converts an SDK error to a Failure with an exit code and advice. `nodes` are the addresses that were tried."""
    by_reason = _EXIT_CODES_BY_REASON.get(error.reason, ERROR)
    exit_code = next((code for cls, code in _EXIT_CODES if isinstance(error, cls)), by_reason)
    message = error.message
    job = error.metadata.get("job_id") or error.metadata.get("job")
    if isinstance(error, errors.JobNotFound) and job:
        message = message.replace("There is no such job.", f"There is no job {job}.")
    if error.reason == "UNAVAILABLE":
        message = f"no node responds at {', '.join(nodes)} ({error.metadata.get('cause', message)})"
    advice = _ADVICE.get(error.reason, "")
    if isinstance(error, errors.PermissionDenied) and obstacle_to_server(OPERATOR_MODULES):
        # `raftsched auth` cannot run here.
        advice = "use a token with the role application for the worker's namespace and queues"
    if isinstance(error, errors.Unavailable) and is_for_other_host(error.message):
        advice = OTHER_HOST_ADVICE
    if isinstance(error, errors.Unavailable) and "certificate" in error.metadata:
        message = error.message
        advice = "get a valid client certificate (raftsched certs renew NAME), and name it with --tls-certificate"
    if isinstance(error, errors.JobNotFound) and (name := error.metadata.get("name")):
        message = message.removeprefix(f"{error.field}: ")
        advice = (
            f"search task ids, keys and payloads with: raftsched job list --namespace '*' --text {shlex.quote(name)}, "
            f"or similar names with --search {shlex.quote(name[:4])}"
        )
    if isinstance(error, errors.NameTaken) and error.field == "grant.name":
        advice = "choose another name, or add --replace"
    if isinstance(error, errors.JobStateForbids) and (workflow := error.metadata.get("workflow_id")):
        advice = f"see the workflow's state with: raftsched workflow get {workflow}"
    if isinstance(error, errors.JobStateForbids) and (execution := error.metadata.get("execution")):
        advice = (
            f"pause a recurring job so that no new run starts (raftsched job pause {job}), wait for the running "
            f"execution or stop it (raftsched execution cancel {execution}), then try again"
        )
    if error.request_id and _takes_request_id():
        # A repeat is safe only with the same request id. Without it, the cluster would create or run the job twice.
        advice = advice.replace("repeat the command", f"repeat it with --request-id {error.request_id}")
    return Failure(message, exit_code=exit_code, reason=error.reason, field=error.field, advice=advice)


def _takes_request_id() -> bool:
    """Whether the running command has a --request-id option."""
    context = click.get_current_context(silent=True)
    return context is not None and any(option.name == "request_id" for option in context.command.params)


def as_document(failure: Failure) -> dict[str, Any]:
    """Returns the error document that --json prints on standard error."""
    parts = {"message": failure.message, "reason": failure.reason, "field": failure.field, "advice": failure.advice}
    return {"error": parts, "exit_code": failure.exit_code}


def print_and_exit(failure: Failure, *, as_json: bool) -> NoReturn:
    """Prints the failure on standard error and exits."""
    if as_json:
        click.echo(json.dumps(as_document(failure)), err=True)
    else:
        click.echo(f"error: {escape_controls(failure.message)}", err=True)
        for label, text in (("field", failure.field), ("reason", failure.reason), ("what to do", failure.advice)):
            if text:
                click.echo(f"  {label}: {escape_controls(text)}", err=True)
    raise SystemExit(failure.exit_code)


@contextmanager
def exit_on_failure(*, as_json: bool, nodes: Sequence[str] = ()) -> Iterator[None]:
    """Prints a Failure, an SDK error or NotInstalled, and exits with its code. `nodes` are the addresses in use."""
    try:
        yield
    except errors.RaftschedError as error:
        print_and_exit(failure_of(error, nodes), as_json=as_json)
    except NotInstalled as error:
        print_and_exit(Failure(str(error), exit_code=USAGE), as_json=as_json)
    except Failure as failure:
        print_and_exit(failure, as_json=as_json)
