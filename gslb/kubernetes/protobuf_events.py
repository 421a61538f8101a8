"""Reads the namespace from a watch event in protobuf, for events that can't be sent as JSON.

Only the object has the envelope that begins with a magic number, not the event around it.

Sources: https://kubernetes.io/docs/reference/using-api/api-concepts/#protobuf-encoding, and
`serveWatchHandler` in k8s.io/apiserver (pkg/endpoints/handlers/watch.go).
"""

METADATA_TYPE = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
LENGTH_BYTES = 4  # before each event

_MAGIC = b"k8s\0"
_LENGTH_DELIMITED = 2  # the wire type of strings and messages
_VARINT_BYTES_MAX = 5


def namespace_of(event: bytes) -> str:
    """Return the namespace of an event's object, or "" if it has none. Raises ValueError."""
    if bytes(_field(memoryview(event), 1)) == b"ERROR":  # WatchEvent.type; its object is a Status
        return ""
    extension = _field(memoryview(event), 2)  # WatchEvent.object
    envelope = _field(extension, 1)  # RawExtension.raw
    if envelope[: len(_MAGIC)] != _MAGIC:
        raise ValueError("the object of an event is not in Kubernetes' protobuf envelope")
    item = _field(envelope[len(_MAGIC) :], 2)  # Unknown.raw
    metadata = _field(item, 1)  # PartialObjectMetadata.metadata
    return bytes(_field(metadata, 3)).decode()  # ObjectMeta.namespace


def _field(message: memoryview, wanted: int) -> memoryview:
    """Return a field, or no bytes. In these messages, only strings and messages precede it."""
    while message:
        tag, message = _varint(message)
        if tag & 7 != _LENGTH_DELIMITED:
            break
        length, message = _varint(message)
        if tag >> 3 == wanted:
            return message[:length]
        message = message[length:]
    return message[:0]


def _varint(data: memoryview) -> tuple[int, memoryview]:
    """Return the first number, and the bytes after it."""
    value = 0
    for index, byte in enumerate(data[:_VARINT_BYTES_MAX]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, data[index + 1 :]
    raise ValueError("a number is incomplete or too long")
