"""The client side of HTTP/2 (RFC 9113) for one stream at a time. It does no I/O.

`hpack` decodes the headers. The `h2` library could do the rest, but it would double the CPU time of a send, and it
accepts no response after a GOAWAY.
"""

import functools
import struct
from collections.abc import Iterable

import hpack
from hpack.hpack import encode_integer

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# A frame begins with its length (24 bits) and type (8 bits), its flags, and its stream id.
_FRAME_HEADER = struct.Struct(">IBI")
_SETTING = struct.Struct(">HI")
_NUMBER = struct.Struct(">I")
_DATA, _HEADERS, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
_END_STREAM, _ACK, _END_HEADERS, _PADDED, _PRIORITY = 0x1, 0x1, 0x4, 0x8, 0x20
_ENABLE_PUSH, _INITIAL_WINDOW_SIZE = 2, 4
_PRIORITY_BYTES = 5
_CANCEL = 8
# The protocol's defaults, which apply until a SETTINGS frame changes them. The client never changes its frame size.
_DEFAULT_WINDOW_BYTES = 65_535
_FRAME_BYTES = 16_384
# Stream ids and window increments have 31 bits.
_MAX_STREAM_ID = _31_BITS = 2**31 - 1
# The flow-control window that the client grants, and after how many bytes it tops it up. The window is so large that
# only TCP limits a response that nobody reads.
_WINDOW_BYTES = 1 << 30
_TOP_UP_BYTES = 1 << 20
_MAX_HEADER_BYTES = 1 << 20
# Opens each header block, and sets the size of the peer's dynamic table to 0. Requests do not use that table, so a
# header always has the same encoding.
_NO_DYNAMIC_TABLE = b"\x20"
# Begins a header whose name and value are literal strings, and which no proxy may add to a table.
_NEVER_INDEXED = b"\x10"
_MAX_KNOWN_BLOCKS = 16


@functools.lru_cache(maxsize=64)
def _encoded(name: str, value: str) -> bytes:
    """Encodes a request's header. hpack's own encoder would write it to the debug log, even if it holds a token."""
    encoded = _NEVER_INDEXED
    for text in (name.encode(), value.encode()):
        encoded += encode_integer(len(text), 7) + text
    return encoded


class Framing:
    """The state of one connection. Its owner passes received bytes to `receive`, and sends what `take_output` returns.

    `receive` raises ConnectionError if the peer breaks the protocol or aborts the current stream.

    Invariant: a request starts only while `can_start`, and the client ends its side of the previous stream first.
    Frames of any other stream are thus left over from an earlier one.
    """

    def __init__(self) -> None:
        # The response so far: its headers and trailers, the body bytes that the owner has not removed, and whether it
        # is complete.
        self.headers: dict[bytes, bytes] = {}
        self.body = bytearray()
        self.has_ended = True
        # Whether the peer's first frame has arrived, which shows that it speaks HTTP/2.
        self.has_peer_settings = False
        self._stream_id = -1
        # The part of the request that flow control has not let through yet.
        self._unsent = memoryview(b"")
        # Whether the client's side of the stream stays open for `write`.
        self._stays_open = False
        # How many bytes the peer accepts on the connection, on the current stream, and on a new stream.
        self._connection_window = self._stream_window = self._initial_window = _DEFAULT_WINDOW_BYTES
        # Body bytes received since the last top-up of the client's windows.
        self._received_bytes = 0
        self._is_going_away = False
        self._decoder = hpack.Decoder(_MAX_HEADER_BYTES)
        # A cache of decoded headers by header block. It has only blocks that leave the HPACK table unchanged, as a
        # node's blocks do from its second response on. It is cleared whenever another block changes the table.
        self._known_blocks: dict[bytes, dict[bytes, bytes]] = {}
        # The header block that is arriving, and the flags of its HEADERS frame.
        self._block, self._block_flags = b"", 0
        self._input = b""
        self._output = bytearray(_PREFACE)
        self._send(_SETTINGS, 0, 0, _SETTING.pack(_ENABLE_PUSH, 0) + _SETTING.pack(_INITIAL_WINDOW_SIZE, _WINDOW_BYTES))
        self._send(_WINDOW_UPDATE, 0, 0, _NUMBER.pack(_WINDOW_BYTES))

    @property
    def can_start(self) -> bool:
        """Whether the peer accepts another stream, and both sides have ended the last one unless it stays open."""
        is_free = self._stays_open or (self.has_ended and not self._unsent)
        return is_free and not self._is_going_away and self._stream_id < _MAX_STREAM_ID

    def start(self, headers: Iterable[tuple[str, str]], body: bytes, *, stays_open: bool = False) -> None:
        """Opens a stream with a request, whose body is not empty and whose headers fit into one frame."""
        if self._stays_open and self.has_ended:
            self._send(_RST_STREAM, 0, self._stream_id, _NUMBER.pack(_CANCEL))
        elif self._stays_open:
            self._send(_DATA, _END_STREAM, self._stream_id, b"")
        self._stays_open = stays_open
        self._stream_id += 2
        self.headers, self.body, self.has_ended = {}, bytearray(), False
        self._unsent, self._stream_window = memoryview(body), self._initial_window
        block = _NO_DYNAMIC_TABLE + b"".join([_encoded(*header) for header in headers])
        self._send(_HEADERS, _END_HEADERS, self._stream_id, block)

    def write(self, body: bytes) -> None:
        """Continues the request of a stream that stays open, after the peer has received all of it so far."""
        self._unsent = memoryview(body)

    def take_output(self) -> bytes:
        """Returns the bytes to send, including as much of the request as the peer's windows allow."""
        while not self.has_ended:
            size = min(len(self._unsent), self._connection_window, self._stream_window, _FRAME_BYTES)
            if size <= 0:
                break
            data, self._unsent = self._unsent[:size], self._unsent[size:]
            self._connection_window -= size
            self._stream_window -= size
            self._send(_DATA, 0 if self._unsent or self._stays_open else _END_STREAM, self._stream_id, data)
        output, self._output = bytes(self._output), bytearray()
        return output

    def receive(self, data: bytes) -> None:
        data, at = self._input + data, 0
        try:
            while (start := at + _FRAME_HEADER.size) <= len(data):
                size_and_kind, flags, stream_id = _FRAME_HEADER.unpack_from(data, at)
                size, kind = divmod(size_and_kind, 256)
                if size > _FRAME_BYTES or not (self.has_peer_settings or kind == _SETTINGS):
                    raise ConnectionError("the peer does not speak HTTP/2")
                if start + size > len(data):
                    break
                at = start + size
                if kind in (_DATA, _HEADERS, _CONTINUATION):
                    self._on_response_frame(kind, flags, stream_id & _31_BITS, data[start:at])
                else:
                    self._on_control_frame(kind, flags, stream_id & _31_BITS, data[start:at])
        except (struct.error, hpack.HPACKError) as error:
            raise ConnectionError(f"the peer sent an invalid HTTP/2 frame: {error}") from None
        self._input = data[at:]

    def _on_response_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        is_current = stream_id == self._stream_id and not self.has_ended
        if kind == _DATA:
            if is_current:
                self.body += _without_padding(payload, flags)
                self.has_ended = bool(flags & _END_STREAM)
            self._top_up(len(payload))
            return
        if kind == _HEADERS:
            self._block = _without_padding(payload, flags)[_PRIORITY_BYTES if flags & _PRIORITY else 0 :]
            self._block_flags = flags
        elif len(self._block) < _MAX_HEADER_BYTES:
            self._block += payload
        else:
            raise ConnectionError("the peer's headers are too large")
        if flags & _END_HEADERS:
            # Even the block of an earlier stream must be decoded, because it may change the decoder's table.
            headers = self._decoded(self._block)
            if is_current:
                self.headers |= headers
                self.has_ended = bool(self._block_flags & _END_STREAM)

    def _on_control_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """Handles a frame that carries no part of a response. Unknown kinds are ignored, as the protocol demands."""
        if kind == _WINDOW_UPDATE:
            increment = _NUMBER.unpack(payload)[0] & _31_BITS
            if stream_id == 0:
                self._connection_window += increment
            elif stream_id == self._stream_id:
                self._stream_window += increment
        elif kind == _PING and not flags & _ACK:
            self._send(_PING, _ACK, 0, payload)
        elif kind == _SETTINGS and not flags & _ACK:
            self.has_peer_settings = True
            window = dict(_SETTING.iter_unpack(payload)).get(_INITIAL_WINDOW_SIZE, self._initial_window)
            self._stream_window += window - self._initial_window
            self._initial_window = window
            self._send(_SETTINGS, _ACK, 0, b"")
        elif kind == _RST_STREAM and stream_id == self._stream_id:
            if not self.has_ended:
                raise ConnectionError(f"RST_STREAM with error code {_NUMBER.unpack(payload)[0]}")
            if self._stays_open:
                self._stays_open, self._unsent = False, memoryview(b"")
        elif kind == _GOAWAY:
            self._is_going_away = True
            # The frame begins with the id of the last stream that the peer will still finish.
            if not self.has_ended and _NUMBER.unpack_from(payload)[0] & _31_BITS < self._stream_id:
                raise ConnectionError("the peer sent GOAWAY before it accepted the call")

    def _decoded(self, block: bytes) -> dict[bytes, bytes]:
        if (headers := self._known_blocks.get(block)) is None:
            table = self._decoder.header_table
            before = table.maxsize, [*table.dynamic_entries]
            headers = dict(self._decoder.decode(block, raw=True))
            if before != (table.maxsize, [*table.dynamic_entries]) or len(self._known_blocks) >= _MAX_KNOWN_BLOCKS:
                self._known_blocks.clear()
            else:
                self._known_blocks[block] = headers
        return headers

    def _top_up(self, received_bytes: int) -> None:
        self._received_bytes += received_bytes
        if self._received_bytes >= _TOP_UP_BYTES:
            for stream_id in (0,) if self.has_ended else (0, self._stream_id):
                self._send(_WINDOW_UPDATE, 0, stream_id, _NUMBER.pack(self._received_bytes))
            self._received_bytes = 0

    def _send(self, kind: int, flags: int, stream_id: int, payload: bytes | memoryview) -> None:
        self._output += _FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream_id)
        self._output += payload


def _without_padding(payload: bytes, flags: int) -> bytes:
    """Removes the padding of a padded frame. Its first byte is the number of bytes of padding at the end."""
    return payload[1 : len(payload) - payload[0]] if flags & _PADDED and payload else payload
