"""Sends a message that is too large for a payload. The job keeps its headers, and keys hold the parts of its body.

body_registry.py has the rules by which the parts are deleted again.
"""

import logging
import time
from math import inf

from raftsched.celery import large_values, messages, revokes
from raftsched.celery.body_registry import LABEL, REGISTRY, sending_key
from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.messages import Message
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.types.key_values import KeyWrite

logger = logging.getLogger(__name__)

BODY_MAX_BYTES = 512 * 1024 * 1024
# How long a send is protected. The parts get half of it, which leaves the job's creation time to outlast an outage.
_SENDING_S = 3_600.0


def send(broker: Broker, message: Message, queue: str, request_id: str) -> int | None:
    """Stores the body, creates the job, and returns its id. Returns None if another message has used the request id."""
    if len(body := messages.body_of(message)) > BODY_MAX_BYTES:
        raise _too_large(body)
    # The tries of one send share their parts. A repeat by another process has a different time, and its own parts.
    owner = f"{request_id}/{message['properties'].get(revokes.SENT_PROPERTY)}"
    reference, began_s = large_values.reference_of(owner, body), time.monotonic()
    request = broker.request_for(message, queue, request_id, reference)
    request.job.labels[LABEL] = reference
    # A cluster that refuses new jobs for lack of disk space refuses this call too, whereas it would accept the parts.
    broker.put_keys({sending_key(reference): b""}, _SENDING_S)
    broker.write_keys([KeyWrite.join(REGISTRY, reference, keep=inf)])
    large_values.write(broker, owner, body, inf)
    if time.monotonic() - began_s > _SENDING_S / 2:
        raise BrokerUnavailable(f"storing a message of {len(body):,} bytes has taken too long")
    if (job_id := broker.create(request)) is None:
        return None
    try:
        broker.write_keys([KeyWrite.join(REGISTRY, reference, b"%d" % job_id, keep=inf)])
    except (BrokerUnavailable, RaftschedError) as error:
        # The send has succeeded, and must not be reported as failed.
        logger.warning("the body of the job %d may be kept for an hour longer than needed: %s", job_id, error)
    return job_id


def _too_large(body: bytes) -> InvalidField:
    message = (
        f"a message with a body of {len(body):,} bytes is too large; at most {BODY_MAX_BYTES:,} are allowed: "
        "store the data elsewhere, and send its location"
    )
    return InvalidField(message, field="payload", metadata={"limit": str(BODY_MAX_BYTES)})
