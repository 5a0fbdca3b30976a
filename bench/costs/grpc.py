"""Encodes what a Nacos 2 client sends over gRPC, for connections that exchange only a few small messages."""

import json
import struct
from collections.abc import Mapping

DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM = ACK = 1
END_HEADERS = 4
# The stream on which the server pushes.
PUSH_STREAM = 1


def open_connection() -> bytes:
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + frame(SETTINGS, ACK, 0, b"")
    setup = message("ConnectionSetupRequest", {"clientVersion": "Nacos-Java-Client:v2.5.1", "labels": {}})
    return preface + headers(PUSH_STREAM, "/BiRequestStream/requestBiStream") + frame(DATA, 0, PUSH_STREAM, setup)


def call(number: int, kind: str, body: Mapping[str, object]) -> bytes:
    """The calls of a connection are numbered from 1."""
    stream = PUSH_STREAM + 2 * number
    return headers(stream, "/Request/request") + frame(DATA, END_STREAM, stream, message(kind, body))


def respond(kind: str, request_id: str) -> bytes:
    return frame(DATA, 0, PUSH_STREAM, message(kind, {"resultCode": 200, "requestId": request_id}))


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def headers(stream: int, path: str) -> bytes:
    fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "nacos"}
    fields |= {"content-type": "application/grpc", "te": "trailers"}
    # HPACK literals without indexing, each shorter than 127 bytes.
    block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items())
    return frame(HEADERS, END_HEADERS, stream, block.encode())


def message(kind: str, body: Mapping[str, object]) -> bytes:
    """A `Payload` with its `metadata.type` and its `body.value`."""
    payload = field(2, field(3, kind.encode())) + field(3, field(2, json.dumps(body).encode()))
    return struct.pack(">BI", 0, len(payload)) + payload


def field(number: int, content: bytes) -> bytes:
    """A protobuf field of less than 16 KiB."""
    high, low = divmod(len(content), 128)
    return bytes([number << 3 | 2, *([low | 128, high] if high else [low])]) + content
