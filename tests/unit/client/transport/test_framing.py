"""The client's HTTP/2 against an independent implementation, the `h2` library, in the role of the server."""

import h2.events
import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.client.transport.framing import Framing

HEADERS = [(":method", "POST"), (":scheme", "http"), (":path", "/a/b"), (":authority", "n:1")]


class Pair:
    """A client and a server. The server's bytes reach the client in pieces of `piece` bytes."""

    def __init__(self, piece: int = 1 << 20, window: int = 65_535, table: int = 4_096) -> None:
        self.client, self.server, self.piece = Framing(), H2Connection(H2Configuration(client_side=False)), piece
        self.server.initiate_connection()
        self.server.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window, SettingCodes.HEADER_TABLE_SIZE: table})
        self.exchange()

    def exchange(self) -> list[h2.events.Event]:
        """Passes bytes in both directions until neither side has any, and returns what the server saw."""
        events: list[h2.events.Event] = []
        while True:
            data = self.server.data_to_send()
            for at in range(0, len(data), self.piece):
                self.client.receive(data[at : at + self.piece])
            if not (data := self.client.take_output()):
                return events
            for event in self.server.receive_data(data):
                events.append(event)
                if isinstance(event, h2.events.DataReceived):
                    self.server.acknowledge_received_data(event.flow_controlled_length, event.stream_id)

    def request(self, body: bytes = b"x") -> int:
        """Sends a request, checks that it arrives whole, and returns its stream id."""
        self.client.start(HEADERS, body)
        first, *events = (one for one in self.exchange() if getattr(one, "stream_id", 0))
        assert [(name.decode(), value.decode()) for name, value in first.headers] == HEADERS
        assert b"".join(one.data for one in events if isinstance(one, h2.events.DataReceived)) == body
        assert isinstance(events[-1], h2.events.StreamEnded)
        return first.stream_id


# The last value needs CONTINUATION frames, and the others make the server's header table change or stay the same.
calls = st.tuples(
    st.sampled_from([1, 16_384, 70_000]), st.integers(0, 3), st.sampled_from([b"a", b"b", b"\xff" * 6_000])
)


@pytest.mark.suite("long")
@settings(max_examples=15, derandomize=True, deadline=None)
@given(st.lists(calls, max_size=6), st.sampled_from([7, 1 << 20]), st.sampled_from([1_000, 1 << 20]), st.booleans())
def test_requests_and_responses_arrive_whole(
    calls: list[tuple[int, int, bytes]], piece: int, window: int, has_table: bool
) -> None:
    pair = Pair(piece, window, 4_096 * has_table)
    for size, frames, value in calls:
        assert pair.client.can_start
        stream = pair.request(bytes(size))
        pair.server.ping(b"12345678")
        pair.server.send_headers(stream, [(":status", "200")])
        for number in range(frames):
            pair.server.send_data(stream, b"%d" % number, pad_length=number or None)
        pair.server.send_headers(stream, [(b"trailer", value)], end_stream=True)
        assert any(isinstance(event, h2.events.PingAckReceived) for event in pair.exchange())
        assert (pair.client.headers, pair.client.body) == ({b":status": b"200", b"trailer": value}, b"012"[:frames])


def test_a_table_reference_is_decoded_again_after_the_table_has_changed() -> None:
    pair = Pair()
    for value in (b"a", b"a", b"b", b"b", b"a"):
        pair.server.send_headers(pair.request(), [(":status", "200"), (b"name", value)], end_stream=True)
        pair.exchange()
        assert pair.client.headers[b"name"] == value


def test_the_windows_are_topped_up_during_a_long_response() -> None:
    pair = Pair()
    pair.server.send_headers(stream := pair.request(), [(":status", "200")])
    granted = pair.server.local_flow_control_window(stream)
    for _ in range(128):
        pair.server.send_data(stream, bytes(16_384))
    pair.exchange()
    assert pair.server.local_flow_control_window(stream) == granted


def test_goaway_ends_the_connection_but_not_a_call_that_the_peer_has_accepted() -> None:
    pair = Pair()
    pair.server.send_headers(stream := pair.request(), [(":status", "200")], end_stream=True)
    response = pair.server.data_to_send()
    pair.server.close_connection(last_stream_id=stream)
    pair.client.receive(pair.server.data_to_send() + response)
    assert (pair.client.has_ended, pair.client.can_start) == (True, False)


@pytest.mark.parametrize("abort", [lambda h2: h2.reset_stream(1), lambda h2: h2.close_connection(last_stream_id=0)])
def test_an_aborted_call_raises(abort) -> None:
    pair = Pair()
    pair.request()
    abort(pair.server)
    with pytest.raises(ConnectionError, match=r"RST_STREAM|GOAWAY"):
        pair.exchange()


def test_a_connection_is_not_reused_after_a_response_to_an_unfinished_request() -> None:
    pair = Pair(window=10)
    pair.client.start(HEADERS, bytes(100))
    pair.server.receive_data(pair.client.take_output())
    pair.server.send_headers(1, [(":status", "413")], end_stream=True)
    pair.exchange()
    assert (pair.client.headers[b":status"], pair.client.can_start) == (b"413", False)


def test_a_server_of_http_1_is_recognized() -> None:
    with pytest.raises(ConnectionError, match="does not speak HTTP/2"):
        Framing().receive(b"HTTP/1.1 400 Bad Request\r\n")


def test_no_log_shows_a_token(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG")
    framing, token = Framing(), "s3cret" * 50
    framing.start([*HEADERS, ("authorization", token)], b"x")
    assert "s3cret" not in caplog.text
    server = H2Connection(H2Configuration(client_side=False))
    (request,) = (one for one in server.receive_data(framing.take_output()) if hasattr(one, "headers"))
    assert request.headers[-1] == (b"authorization", token.encode())
