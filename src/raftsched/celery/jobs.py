"""Builds the request that creates a message's job.

It fills the protobuf message itself, because JobSpec and its conversions would double the imports of a first send.
"""

from google.protobuf.duration_pb2 import Duration

from raftsched.celery import hiding, messages, priorities
from raftsched.celery.messages import Message
from raftsched.celery.options import Options, handler_of
from raftsched.client.messages.fields import set_time
from raftsched.client.messages.payloads import encode_payload
from raftsched.model import limits
from raftsched.model.celery_tasks import ID_LABEL
from raftsched.v1.job_pb2 import BACKOFF_EXPONENTIAL, CreateJobRequest, Job, RetryPolicy

# Every job of a Celery message has this label, and a task's job has its id under ID_LABEL.
LABELS = {"sender": "celery"}
# The handler of a message whose headers name no task: one for a custom consumer, or one of task protocol 1.
_PLAIN_HANDLER = "celery.message"
# Attempts are used only when Celery requeues a task whose process has died or timed out. The task runs up to ten times.
# The eleventh attempt only stores its failure, which ends its chord.
_RETRY = RetryPolicy(
    max_attempts=11,
    initial_backoff=Duration(seconds=1),
    max_backoff=Duration(seconds=10),
    multiplier=2,
    jitter=0.5,
    backoff=BACKOFF_EXPONENTIAL,
)
# How long a finished job with hidden arguments is kept by default. Other brokers drop a message at once.
_KEEP_HIDDEN_S = 60
_UNLIMITED_CONCURRENCY = 1_000_000


class NeedsParts(Exception):
    """The message is too large for a payload."""


def create_request(
    message: Message, options: Options, queue: str, rate_per_s: float, request_id: str, reference: str = ""
) -> CreateJobRequest:
    """`rate_per_s` is the shared rate limit, or 0. `reference` replaces the body. Raises InvalidField or NeedsParts."""
    message = hiding.keep_hidden_in_retry(message)
    message = hiding.without_reprs(message) if options.hide_arguments else message
    is_hidden = options.hide_arguments or hiding.has_hidden_arguments(message)
    if reference:
        payload, content_type = messages.encode_apart(message, reference)
    else:
        payload, content_type = messages.encode(message, is_hidden=is_hidden)
        if len(payload) > limits.PAYLOAD_MAX_BYTES:
            raise NeedsParts
    headers = message["headers"]
    task, task_id = headers.get("task"), str(headers.get("id") or "")
    job = Job(
        namespace=options.namespace,
        handler=handler_of(task) if task else _PLAIN_HANDLER,
        queue=options.queue(queue),
        priority=priorities.job_priority(int(message["properties"].get("priority") or 0), options),
        fifo=not options.fair_shares,
        payload=encode_payload(payload)[0],
        content_type=content_type,
        labels=LABELS,
        retry=_RETRY,
    )
    if keep_s := _KEEP_HIDDEN_S * is_hidden if options.keep_for is None else options.keep_for:
        job.retention.max_age.FromMilliseconds(round(keep_s * 1000))
    if 0 < len(task_id) <= limits.LABEL_VALUE_MAX_LENGTH and task_id.isprintable():
        job.labels[ID_LABEL] = task_id
    if eta := messages.eta_of(message):
        set_time(job.run_at, eta, "eta")
    else:
        job.run_at.SetInParent()
    if rate_per_s:
        # Unlike a limit on the handler, the rate of a concurrency key needs no admin.
        job.concurrency_key = job.handler[-limits.CONCURRENCY_KEY_MAX_LENGTH :]
        job.concurrency_limit, job.concurrency_rate_per_s = _UNLIMITED_CONCURRENCY, rate_per_s
    return CreateJobRequest(job=job, request_id=request_id)
