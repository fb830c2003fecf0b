"""A client of HTTP/2 that is written from RFC 9113, so that tests can send what no library would."""

import struct
from typing import NamedTuple

import hpack

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, _, RESET, SETTINGS, _, PING, GOAWAY, WINDOW, CONTINUATION = range(10)
END_STREAM, END_HEADERS, ACK = 1, 4, 1
CANCEL, CALM = 8, 11
PUT, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"


class Frame(NamedTuple):
    kind: int
    flags: int
    stream: int
    payload: bytes = b""

    def __bytes__(self):
        return len(self.payload).to_bytes(3) + struct.pack(">BBI", *self[:3]) + self.payload


GREETING = PREFACE + bytes(Frame(SETTINGS, 0, 0)) + bytes(Frame(SETTINGS, ACK, 0))


def message(encoded, flag=0):
    return struct.pack(">BI", flag, len(encoded)) + encoded


def data(stream, body, *, ends=True):
    parts = [body[at : at + 16_384] for at in range(0, len(body), 16_384)] or [b""]
    return b"".join(bytes(Frame(DATA, ends and at == len(parts), stream, each)) for at, each in enumerate(parts, 1))


def reset(stream):
    return bytes(Frame(RESET, 0, stream, CANCEL.to_bytes(4)))


def window(stream, size):
    return bytes(Frame(WINDOW, 0, stream, size.to_bytes(4)))


class Client:
    """Makes requests, and sorts what comes back by stream."""

    def __init__(self):
        self._encoder, self._decoder, self._unread = hpack.Encoder(), hpack.Decoder(), bytearray()
        self.frames, self.headers, self.bodies, self.ended = [], {}, {}, set()

    def request(self, stream, path=PUT, more=None):
        fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost:2379"}
        block = self._encoder.encode([*(fields | {"content-type": "application/grpc"} | (more or {})).items()])
        parts = [block[at : at + 16_384] for at in range(0, len(block), 16_384)]
        return b"".join(
            bytes(Frame(CONTINUATION if at > 1 else HEADERS, END_HEADERS * (at == len(parts)), stream, each))
            for at, each in enumerate(parts, 1)
        )

    def receive(self, arrived):
        self._unread += arrived
        while len(self._unread) >= (end := 9 + int.from_bytes(self._unread[:3])):
            frame = Frame(*struct.unpack_from(">BBI", self._unread, 3), bytes(self._unread[9:end]))
            del self._unread[:end]
            if frame.kind == DATA:
                self.bodies.setdefault(frame.stream, bytearray()).extend(frame.payload)
            elif frame.kind == HEADERS:
                self.headers.setdefault(frame.stream, {}).update(self._decoder.decode(frame.payload))
            else:
                self.frames.append(frame)
            if frame.kind == RESET or (frame.kind in (DATA, HEADERS) and frame.flags & END_STREAM):
                self.ended.add(frame.stream)

    def status(self, stream):
        return int(self.headers[stream]["grpc-status"])

    def of_kind(self, kind):
        return [each for each in self.frames if each.kind == kind]

    def credit(self, stream):
        """Return by how much the server has widened the window of a stream."""
        return sum(int.from_bytes(each.payload) for each in self.of_kind(WINDOW) if each.stream == stream)
