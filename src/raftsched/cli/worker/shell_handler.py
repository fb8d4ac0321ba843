"""The handler `shell.run`: runs the command in a job's payload on the worker's machine."""

import codecs
import logging

from raftsched.cli.worker.shell_payload import read_payload
from raftsched.cli.worker.shell_process import UserRefused, account_for, run_command
from raftsched.client import Context, PlainFailure
from raftsched.client.transport.token import SHELL_JOB_VARIABLE

log = logging.getLogger("raftsched.cli.shell_handler")


async def run_shell(context: Context, payload: bytes) -> bytes:
    """Runs the command and returns its output. A non-zero exit status fails the attempt with the end of the output."""
    try:
        shell = read_payload(payload)
        account = account_for(shell.user)
    except (ValueError, UserRefused) as error:
        raise PlainFailure(str(error), permanent=True) from error
    about = {"execution": context.execution_id, "job": context.job_id, "attempt": context.attempt, "user": account.name}
    log.info("shell command begins", extra={**about, "command": shell.command})
    environment = {
        **shell.env,
        **{name.upper(): value for name, value in context.trace_headers.items()},
        "RAFTSCHED_JOB_ID": str(context.job_id),
        "RAFTSCHED_EXECUTION_ID": str(context.execution_id),
        "RAFTSCHED_ATTEMPT": str(context.attempt),
        "RAFTSCHED_TOKEN": str(context.token),
        "RAFTSCHED_IDEMPOTENCY_KEY": context.idempotency_key,
    }
    # In a shell job, RAFTSCHED_TOKEN holds the fencing token. If the payload sets that variable to an access token, the
    # command gets it in SHELL_JOB_VARIABLE instead, which the SDKs read inside shell jobs.
    if access_token := shell.env.get("RAFTSCHED_TOKEN"):
        environment[SHELL_JOB_VARIABLE] = access_token
    notes, decode = context.open_notes(), codecs.getincrementaldecoder("utf-8")("replace").decode
    notes.keeps_output_on_success = True
    try:
        end = await run_command(
            shell.command,
            account=account,
            stdin=shell.stdin,
            environment=environment,
            on_output=lambda chunk: notes.write(decode(chunk, not chunk)),
        )
    except OSError as error:
        raise PlainFailure(f"the command could not be started: {error}") from error
    about |= {"status": end.status, "output_bytes": end.output_bytes}
    log.info("shell command ended", extra={**about, "output": end.output_tail.decode(errors="replace")})
    if end.status != 0:
        raise PlainFailure(end.describe())
    return end.result()
