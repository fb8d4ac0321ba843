"""Builds the request that creates a message's job.

It joins serialized fields, which protobuf merges when it parses them. Building a message object for each send would
take a tenth of the sender's time.
"""

from functools import lru_cache

from raftsched.celery import messages
from raftsched.celery.messages import Message
from raftsched.celery.options import Options, handler_of
from raftsched.client import JobSpec, RetryPolicy
from raftsched.client.messages import convert
from raftsched.client.messages.fields import set_time
from raftsched.model import limits
from raftsched.model.wire_format import with_length
from raftsched.v1.job_pb2 import CreateJobRequest, Job, Send, SendJobsRequest

# Every job of a Celery message has this label, and a task's job has its id under ID_LABEL.
LABELS = {"sender": "celery"}
ID_LABEL = "celery.id"
# The handler of a message that is no task, such as one for a custom consumer.
_PLAIN_HANDLER = "celery.message"
# Attempts are used only when Celery requeues a task whose process has died or timed out. The task runs up to ten times.
# The eleventh attempt only stores its failure, which ends its chord.
_RETRY = RetryPolicy(max_attempts=11, max_backoff=10, jitter=0.5)
_MAX_PRIORITY = 9
_UNLIMITED_CONCURRENCY = 1_000_000
_ID_KEY = with_length(Job.LabelsEntry.KEY_FIELD_NUMBER, ID_LABEL.encode())
_ID_ONLY = Send(id_only=True).SerializeToString()


def create_request(message: Message, options: Options, queue: str, rate_per_s: float, request_id: str) -> bytes:
    """Returns a serialized CreateJobRequest. `rate_per_s` is the shared rate limit, or 0. Raises InvalidField."""
    headers, (payload, content_type) = message["headers"], messages.encode(message)
    task, task_id = headers.get("task"), str(headers.get("id") or "")
    priority = min(max(int(message["properties"].get("priority") or 0), 0), _MAX_PRIORITY)
    job = _shared_settings(options, task, queue, priority, content_type, rate_per_s)
    job += with_length(Job.PAYLOAD_FIELD_NUMBER, convert.encode_payload(payload)[0])
    if 0 < len(task_id) <= limits.LABEL_VALUE_MAX_LENGTH and task_id.isprintable():
        label = _ID_KEY + with_length(Job.LabelsEntry.VALUE_FIELD_NUMBER, task_id.encode())
        job += with_length(Job.LABELS_FIELD_NUMBER, label)
    if eta := messages.eta_of(message):
        set_time((delayed := Job()).run_at, eta, "eta")
        job += delayed.SerializeToString()
    identity = with_length(CreateJobRequest.REQUEST_ID_FIELD_NUMBER, request_id.encode())
    return with_length(CreateJobRequest.JOB_FIELD_NUMBER, job) + identity


def send_request(request: bytes) -> bytes:
    """Returns the serialized SendJobsRequest for a serialized CreateJobRequest."""
    return with_length(SendJobsRequest.SENDS_FIELD_NUMBER, with_length(Send.REQUEST_FIELD_NUMBER, request) + _ID_ONLY)


@lru_cache(maxsize=4_096)
def _shared_settings(
    options: Options, task: str | None, queue: str, priority: int, content_type: str, rate_per_s: float
) -> bytes:
    handler = handler_of(task) if task else _PLAIN_HANDLER
    spec = JobSpec(
        handler,
        content_type=content_type,
        queue=options.queue(queue),
        priority=priority,
        labels=LABELS,
        retry=_RETRY,
        # Unlike a limit on the handler, the rate of a concurrency key needs no admin.
        concurrency_key=handler[-limits.CONCURRENCY_KEY_MAX_LENGTH :] if rate_per_s else "",
        concurrency_limit=_UNLIMITED_CONCURRENCY if rate_per_s else 0,
        concurrency_rate_per_s=rate_per_s,
    )
    return convert.job_message(spec, options.namespace).SerializeToString()
