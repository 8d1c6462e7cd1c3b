"""Protobuf messages without generated code. Fields have numbers instead of names."""

import io

VARINT = 0
LENGTH_DELIMITED = 2


def encode(fields):
    """Encodes values by their field numbers. A dict is a nested message, and a list is a repeated field."""
    return b"".join(encode_field(number, value) for number, value in fields.items())


def encode_field(number, value):
    if isinstance(value, list):
        return b"".join(encode_field(number, item) for item in value)
    if isinstance(value, int):
        return encode_varint(number << 3 | VARINT) + encode_varint(value)

    if isinstance(value, dict):
        value = encode(value)
    elif isinstance(value, str):
        value = value.encode()
    return encode_varint(number << 3 | LENGTH_DELIMITED) + encode_varint(len(value)) + value


def encode_varint(value):
    if value < 0x80:
        return bytes([value])
    return bytes([value & 0x7F | 0x80]) + encode_varint(value >> 7)


def read_varint(stream):
    byte = stream.read(1)[0]
    if byte < 0x80:
        return byte
    return (byte & 0x7F) | (read_varint(stream) << 7)


class Message:
    """The strings and nested messages of a received message. Integers are skipped."""

    def __init__(self, data):
        self.fields = {}
        stream = io.BytesIO(data)
        while stream.tell() < len(data):
            number, wire_type = divmod(read_varint(stream), 8)
            if wire_type == VARINT:
                read_varint(stream)
                continue

            assert wire_type == LENGTH_DELIMITED
            length = read_varint(stream)
            self.fields.setdefault(number, []).append(stream.read(length))

    def raw(self, number):
        return self.fields.get(number, [b""])[0]

    def text(self, number):
        return self.raw(number).decode()

    def texts(self, number):
        return [value.decode() for value in self.fields.get(number, [])]
