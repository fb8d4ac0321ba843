"""A message survives its payload, and a revoke applies to the right messages."""

import json
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.celery import messages, revokes
from raftsched.celery.protocol import Frames, frame
from raftsched.model.celery_tasks import revoke_key

VALUES = st.recursive(st.none() | st.integers() | st.text(), lambda inner: st.lists(inner, max_size=3), max_leaves=5)


def message_of(body: bytes, content_type: str = "application/json", **headers: object) -> messages.Message:
    fields = {"content-type": content_type, "content-encoding": "binary", "properties": {"priority": 0}}
    return {"body": body, "headers": {"task": "shop.add", "id": "4711", **headers}, **fields}


@pytest.mark.suite("long")
@given(
    st.binary() | VALUES.map(lambda value: json.dumps(value, indent=1).encode()),
    st.sampled_from([1, 50_000]),
    st.sampled_from(["application/json", "application/x-python-serialize"]),
    VALUES,
)
def test_any_body_and_header_come_back_unchanged(body: bytes, times: int, content_type: str, header: object) -> None:
    message = message_of(body * times, content_type, custom=header)
    assert messages.decode(messages.encode(message)[0]) == message


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("ending", ["", "\r\n"])
def test_an_operator_may_edit_a_payload(indent: int | None, ending: str) -> None:
    fields = json.loads(messages.encode(message_of(b"[[1], {}, {}]"))[0])
    fields["body"][0] = [2]
    edited = messages.decode((json.dumps(fields, indent=indent) + ending).encode())
    assert edited == message_of(b"[[2], {}, {}]")


@pytest.mark.parametrize("payload", [b"", b"[]", b"{}", b'{"body":1}', b"{}\nx", b"\xff", b'{"base64":1}'])
def test_another_payload_is_refused(payload: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        messages.decode(payload)


@pytest.mark.parametrize(
    ("eta", "limited"),
    [
        (None, None),
        ("2030-01-01T11:59:59.999500+02:00", "2030-01-01T11:59:59.999500+02:00"),
        ("2030-01-01T10:00:00", "2030-01-01T10:00:00"),
        ("2030-01-01T10:00:01", "2030-01-01T10:00:00+00:00"),
    ],
)
def test_only_an_eta_after_the_executions_time_is_changed(eta: str | None, limited: str | None) -> None:
    messages.limit_eta(message := message_of(b"", eta=eta), datetime(2030, 1, 1, 10, tzinfo=UTC))
    assert message["headers"]["eta"] == limited


@pytest.mark.parametrize(("sent_hours_later", "applies"), [(-9_000, True), (2.9, True), (3.1, False)])
def test_a_revoked_id_can_be_used_again_after_three_hours(sent_hours_later: float, applies: bool) -> None:
    ((key, value),) = revokes.keys_of(["4711"]).items()
    message = message_of(b"") | {"properties": {revokes.SENT_PROPERTY: int(value) + sent_hours_later * 3_600}}
    assert (key, revokes.applies(value, message)) == (revoke_key("4711"), applies)


@given(st.lists(st.tuples(st.text(), st.binary())), st.integers(1, 100))
def test_calls_arrive_whole_however_the_socket_splits_them(calls: list[tuple[str, bytes]], size: int) -> None:
    data, frames = b"".join(map(frame, calls)), Frames()
    assert [call for at in range(0, len(data), size) for call in frames.read(data[at : at + size])] == calls
