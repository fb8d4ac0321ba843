"""Reads what a message says about its alert's run: the worker, the error and the end of a command's output.

These details are read when the message is sent, and are not stored with the alert. If retention has removed the
execution by then, the message has only the beginning of the error, which the alert has kept.
"""

import re
from typing import NamedTuple

from raftsched.api.alerts.redaction import Redactor
from raftsched.model import alerts
from raftsched.model.failure_groups import main_line
from raftsched.model.main_program import shortened
from raftsched.state.queries.executions import attempts_of, get_execution, output_of, own_payload
from raftsched.state.queries.jobs import get_whole_job
from raftsched.store.environment import View
from raftsched.store.jobs.shell_commands import PAYLOAD_BYTES, command_in
from raftsched.v1.alert_pb2 import ALERT_KIND_SILENT, ALERT_KIND_STANDARD_ERROR, Alert

# The handler of shell workers. The output of other handlers is an application's log, which messages do not quote.
_SHELL_HANDLER = "shell.run"
_KINDS_WITH_ERRORS = (*alerts.FAILURE_KINDS, ALERT_KIND_SILENT)


class Details(NamedTuple):
    """The details of an alert. All texts are masked, and each is empty if it is unknown or does not apply."""

    worker: str = ""
    # One line about the latest failure, such as "exit status 2, output:".
    cause: str = ""
    output: str = ""
    # The replacement for Alert.error.
    error: str = ""
    # Only its program, as in "pg_dump …".
    command: str = ""


NO_DETAILS = Details()


def read_details(view: View, alert: Alert) -> Details:
    if not alert.execution_id:
        return NO_DETAILS
    run, job = get_execution(view, alert.execution_id), get_whole_job(view, alert.job_id)
    worker, error, output = run.worker if run else "", "", ""
    is_command = alert.handler == _SHELL_HANDLER
    if job is None and is_command:
        # The secrets of a deleted job are unknown, so its output cannot be masked.
        return Details(worker)
    redactor = Redactor(payload := (run and own_payload(view, run)) or (job.payload if job else b""))
    # The stored error may be cut within a secret, so its last word is dropped unless the whole error is known.
    if run and alert.error and run.row.error.startswith(alert.error):
        stored = run.row.error
    else:
        is_cut = len(alert.error) >= alerts.ERROR_MAX_LENGTH
        stored = re.sub(r"(?<!\S)\S++\Z", "", alert.error) if is_cut else alert.error
    if alert.kind in _KINDS_WITH_ERRORS:
        error = redactor.mask((run and run.row.error) or stored).strip()
        # A retry may have moved to another worker since the failure.
        if run and (failed := [attempt for attempt in attempts_of(view, run) if attempt.error]):
            worker, output = failed[-1].worker or worker, output_of(view, run.id, failed[-1].token)
    stored = redactor.mask(stored)[: alerts.ERROR_MAX_LENGTH]
    if not is_command:
        return Details(worker, main_line(error), error=stored)
    command = shortened(command_in(payload[:PAYLOAD_BYTES]))
    if alert.kind == ALERT_KIND_STANDARD_ERROR:
        return Details(worker, "", stored, stored, command)
    # The error of a failed command ends with its output. After a timeout, only the attempt has the output.
    cause, _, rest = error.partition("\n")
    return Details(worker, cause, rest or redactor.mask(output), stored, command)
