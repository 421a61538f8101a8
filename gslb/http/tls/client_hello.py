"""Reads from a ClientHello what must be known before OpenSSL gets it (RFC 8446 §4.1.2)."""

# The headers of the record and of the message, the legacy version, and the random value.
_FIXED_BYTES = 5 + 4 + 2 + 32
_SUPPORTED_VERSIONS = b"\x00\x2b"
_TLS_1_3 = b"\x03\x04"
EXTENSIONS_MAX = 64  # browsers send about 20


def offers_tls_1_3(data: bytes) -> bool:
    """Whether the first record in `data` offers TLS 1.3. OpenSSL validates the message later."""
    record = data[: 5 + int.from_bytes(data[3:5])]
    offset = _FIXED_BYTES
    for length_bytes in (1, 2, 1):  # skip the session ID, the ciphers and the compression methods
        offset += length_bytes + int.from_bytes(record[offset : offset + length_bytes])
    offset += 2  # the length of the extensions

    for _ in range(EXTENSIONS_MAX):
        end = offset + 4 + int.from_bytes(record[offset + 2 : offset + 4])
        if end > len(record):
            break
        if record[offset : offset + 2] == _SUPPORTED_VERSIONS:
            versions = record[offset + 5 : end][:254]
            return any(versions[i : i + 2] == _TLS_1_3 for i in range(0, len(versions), 2))
        offset = end
    return False
