"""The handler `shell.run`: runs the command in a job's payload on the worker's machine."""

import asyncio
import codecs
import logging
import math
import time
from dataclasses import replace

from raftsched.cli.worker.env_files import BadEnvFile, EnvFiles, Variables
from raftsched.cli.worker.payload_secrets import secrets_of
from raftsched.cli.worker.shell_payload import HARMLESS_STATUS_VARIABLE, REPORT_STDERR_VARIABLE, read_payload
from raftsched.cli.worker.shell_process import (
    KEPT_HEAD_BYTES,
    KEPT_TAIL_BYTES,
    CommandStopped,
    Limits,
    UserRefused,
    account_for,
    run_command,
)
from raftsched.cli.worker.terminal_text import plain_text, telling_part
from raftsched.client import Context, PlainFailure
from raftsched.client.attempt.attempt_output import AttemptOutput
from raftsched.client.transport.token import SHELL_JOB_VARIABLE
from raftsched.client.worker.leases import stop_by_s
from raftsched.common import masking

log = logging.getLogger("raftsched.cli.shell_handler")

# A worker that is running notices the end of a lease or a run timeout within this time, and cancels the handler.
_WORKER_NOTICES_S = 2.0
_WARNING_CHARACTERS = 300


async def run_shell(context: Context, payload: bytes, env_files: EnvFiles, record: int | None) -> bytes:
    """Runs the command and returns its output. A non-zero exit status fails the attempt, unless it is harmless.

    `record` is the descriptor of the session's record.
    """
    try:
        shell = read_payload(payload)
        account = account_for(shell.user)
    except (ValueError, UserRefused) as error:
        raise PlainFailure(str(error), permanent=True) from error
    try:
        variables = await asyncio.to_thread(env_files.read, account.name)
    except BadEnvFile as error:
        raise PlainFailure(str(error)) from error
    own_secrets = await asyncio.to_thread(secrets_of, shell.command, shell.env, shell.stdin)
    result_secrets = variables.secrets + own_secrets.certain
    variables = Variables(variables.values, variables.secrets + own_secrets.likely)
    about = {"execution": context.execution_id, "job": context.job_id, "attempt": context.attempt, "user": account.name}
    log.info("shell command begins", extra={**about, "command": variables.mask(shell.command)})
    given = variables.values | shell.env
    for setting in (REPORT_STDERR_VARIABLE, HARMLESS_STATUS_VARIABLE):
        given.pop(setting, None)
    environment = {
        **given,
        **{name.upper(): value for name, value in context.trace_headers.items()},
        "RAFTSCHED_JOB_ID": str(context.job_id),
        "RAFTSCHED_EXECUTION_ID": str(context.execution_id),
        "RAFTSCHED_ATTEMPT": str(context.attempt),
        "RAFTSCHED_TOKEN": str(context.token),
        "RAFTSCHED_IDEMPOTENCY_KEY": context.idempotency_key,
    }
    # In a shell job, RAFTSCHED_TOKEN holds the fencing token. If that variable was set to an access token, the
    # command gets it in SHELL_JOB_VARIABLE instead, which the SDKs read inside shell jobs.
    if access_token := given.get("RAFTSCHED_TOKEN"):
        environment[SHELL_JOB_VARIABLE] = access_token
    recorder = _Recorder(context, own_secrets.likely)
    left_s = math.inf if context.deadline is None else context.deadline.timestamp() - time.time()
    try:
        end = await run_command(
            shell.command,
            account=account,
            stdin=shell.stdin,
            environment=environment,
            on_output=recorder.write,
            on_gap=recorder.skip,
            secrets=result_secrets,
            separates_stderr=shell.reports_stderr,
            limits=Limits(lambda: stop_by_s(context), time.monotonic() + left_s + _WORKER_NOTICES_S, record),
        )
    except CommandStopped as stopped:
        # If the worker was frozen, it is about to report the cause in its usual way, which for a lost lease costs no
        # attempt.
        await asyncio.sleep(_WORKER_NOTICES_S)
        raise PlainFailure(f"the command was stopped, because {stopped}") from stopped
    except OSError as error:
        raise PlainFailure(f"the command could not be started: {variables.mask(str(error))}") from None
    about |= {"status": end.status, "output_bytes": end.output_bytes}
    shown = replace(end, kept_output=masking.StreamMask(own_secrets.likely).feed(end.kept_output, is_last=True))
    log.info("shell command ended", extra={**about, "output": shown.output_tail.decode(errors="replace")})
    if end.status != 0 and end.status not in shell.harmless_statuses:
        raise PlainFailure(shown.describe())
    if end.stderr_tail is not None:
        context.open_notes().warning = _warning(end.stderr_tail, variables)
    return end.result()


def _warning(stderr_tail: bytes, variables: Variables) -> str:
    # Removing escape sequences may join the parts of a secret, so the text is masked again.
    text = masking.mask(variables.mask(plain_text(stderr_tail.decode(errors="replace"))))
    return telling_part(text, _WARNING_CHARACTERS) or "the command wrote to standard error"


class _Recorder:
    """Decodes a command's output, and makes it the output of its attempt. Invalid UTF-8 becomes U+FFFD."""

    def __init__(self, context: Context, secrets: tuple[bytes, ...]) -> None:
        self._mask = masking.StreamMask(secrets)
        self._notes = context.open_notes()
        self._notes.keeps_output_on_success = True
        self._output = AttemptOutput(KEPT_HEAD_BYTES, KEPT_TAIL_BYTES)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")

    def write(self, chunk: bytes) -> None:
        if text := self._decoder.decode(self._mask.feed(chunk, is_last=not chunk), not chunk):
            self._notes.output = self._output
            self._output.write(text)

    def skip(self, size_bytes: int) -> None:
        unfinished, _ = self._decoder.getstate()
        self._decoder.reset()
        self._output.skip(len(unfinished) + self._mask.skip() + size_bytes)
