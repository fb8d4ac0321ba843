"""The value in which a client returns what attempts have logged and printed."""

from raftsched.client.messages.frozen import frozen


@frozen(kw_only=True)
class OutputPart:
    """A part of one attempt's output."""

    # Attempt.number and Attempt.token.
    attempt: int
    attempt_token: int
    # The size of the gap just before `text`: output that was not kept, or that `from_end` has skipped.
    omitted_bytes: int = 0
    # It may begin and end within a line. Escape its control characters before you print it.
    text: str = ""
    # A sentence on why the output is not live or not complete; usually empty.
    remark: str = ""
