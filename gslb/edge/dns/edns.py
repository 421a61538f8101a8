"""EDNS: the OPT record, with client subnet, cookies and NSID.

Sources: RFC 6891 (EDNS), RFC 7871 (client subnet), RFC 7873 and 9018 (cookies), RFC 5001 (NSID),
RFC 8914 (extended errors), RFC 7828 (TCP keepalive). Unknown options are ignored (RFC 6891 §6.1.2).
"""

import hashlib
import hmac
import math
import struct
from typing import NamedTuple

from gslb.edge.dns.wire import BADVERS, FORMERR, OPT, Query
from gslb.errors import WireError

PAYLOAD_BYTES = 1232  # the most we accept and send over UDP (DNS flag day 2020: it fits every path)
PAYLOAD_BYTES_MIN = 512  # the size without EDNS; smaller EDNS sizes mean this one (RFC 6891 §6.2.3)
DO = 0x8000

# Option codes
NSID = 3
SUBNET = 8
COOKIE = 10
KEEPALIVE = 11
EDE = 15

IDLE_TIMEOUT_S = 10.0  # of TCP connections; RFC 7766 §6.2.3: a few seconds at least
CLIENT_COOKIE_BYTES = 8
SERVER_COOKIE_BYTES_MIN = 8
SERVER_COOKIE_BYTES_MAX = 32
STAMP_INTERVAL_S = 10.0  # time between two timestamps of server cookies
# How old a server cookie may be, and how far ahead the clock that made it (RFC 9018 §4.3).
COOKIE_AGE_MAX_S = 3600
COOKIE_AHEAD_MAX_S = 300
ADDRESS_BITS = {1: 32, 2: 128}  # address length by the address families of RFC 7871
# The longest OPT record that the fast path sends: 11 fixed bytes, 24 for a client subnet, and 28
# for a cookie.
OPT_BYTES_MAX = 63

# The root as its owner, its type, the payload size, the extended RCODE, the version 0, the flags,
# and the length of the options.
_OPT_FIELDS = struct.Struct("!xHHBxHH")
_OPTION_FIELDS = struct.Struct("!HH")  # code, length

# The client subnet, the client cookie or b"", and whether NSID and keepalive are requested.
Options = tuple["Subnet | None", bytes, bool, bool]
NO_OPTIONS: Options = (None, b"", False, False)


class Subnet(NamedTuple):
    """The content of a client subnet option (RFC 7871 §6).

    Attributes:
        family: 4, 6, or 0 for none.
        source_length: The source prefix length in bits.
        address: The address as a number. All bits after the prefix are zero.
        wire: The option's content as received.
    """

    family: int
    source_length: int
    address: int
    wire: bytes

    def option(self, scope: int) -> bytes:
        """Encode the option for the answer: the query's, with this `scope` (RFC 7871 §7.2.1)."""
        wire = self.wire
        return b"\0\x08\0%c%b%c%b" % (len(wire), wire[:3], scope, wire[4:])


def parse_subnet(content: bytes) -> Subnet:
    """Parse the content of a client subnet option.

    Raises:
        WireError: FORMERR, by the rules of RFC 7871 §6 and §7.1.2.
    """
    if len(content) < 4:
        raise WireError("truncated client subnet option", FORMERR)
    family = content[0] << 8 | content[1]
    source_length = content[2]
    if content[3]:
        raise WireError("nonzero client subnet scope in a query", FORMERR)
    if family == 0 and source_length == 0 and len(content) == 4:
        return Subnet(0, 0, 0, content)
    bits = ADDRESS_BITS.get(family, -1)
    if source_length > bits or len(content) - 4 != (source_length + 7) >> 3:
        raise WireError("invalid client subnet family or length", FORMERR)
    prefix = int.from_bytes(content[4:], "big")
    padding_bits = -source_length % 8
    if prefix & ((1 << padding_bits) - 1):
        raise WireError("client subnet has bits beyond its source prefix", FORMERR)
    address = (prefix >> padding_bits) << (bits - source_length)
    return Subnet(4 if family == 1 else 6, source_length, address, content)


class Edns(NamedTuple):
    """The contents of a query's OPT record.

    Attributes:
        payload_bytes: The UDP payload size that the client accepts.
        flags: The DO bit.
        subnet: The client subnet, if any.
        cookie: The client cookie, or b"".
        nsid: Whether the client requests the NSID.
        keepalive: Whether it requests the idle timeout of TCP connections.
    """

    payload_bytes: int
    flags: int
    subnet: Subnet | None = None
    cookie: bytes = b""
    nsid: bool = False
    keepalive: bool = False


def parse_opt(query: Query) -> Edns | None:
    """Parse the OPT record of a query, or return None if it has none.

    Raises:
        WireError: BADVERS for another EDNS version. FORMERR for a second or misplaced OPT record,
            and for malformed options.
    """
    if query.opt is None:
        return None
    if query.opts != 1:
        raise WireError("more than one OPT record, or a misplaced one", FORMERR)
    payload, ttl, options = query.opt
    if ttl >> 16 & 0xFF:
        raise WireError("unsupported EDNS version", BADVERS)
    return Edns(max(payload, PAYLOAD_BYTES_MIN), ttl & DO, *parse_options(options))


def parse_options(options: bytes) -> Options:
    """Parse the rdata of an OPT record.

    If an option occurs twice, the first one counts (RFC 7873 §5.2).

    Raises:
        WireError: FORMERR for a malformed option.
    """
    subnet = None
    cookie = b""
    nsid = False
    keepalive = False
    offset = 0
    size = len(options)
    while offset < size:
        if size - offset < 4:
            raise WireError("truncated EDNS option", FORMERR)
        code, length = _OPTION_FIELDS.unpack_from(options, offset)
        end = offset + 4 + length
        if end > size:
            raise WireError("truncated EDNS option", FORMERR)
        content = options[offset + 4 : end]
        offset = end
        if code == SUBNET:
            subnet = subnet or parse_subnet(content)
        elif code == COOKIE:
            cookie = cookie or _client_cookie(content)
        elif code == NSID:
            nsid = True
        elif code == KEEPALIVE:
            keepalive = True
            if content:
                raise WireError("keepalive timeout in a query", FORMERR)
    return subnet, cookie, nsid, keepalive


def _client_cookie(content: bytes) -> bytes:
    """Extract the client cookie. An invalid length is FORMERR (RFC 7873 §5.2.2)."""
    server_bytes = len(content) - CLIENT_COOKIE_BYTES
    if server_bytes and not SERVER_COOKIE_BYTES_MIN <= server_bytes <= SERVER_COOKIE_BYTES_MAX:
        raise WireError("invalid cookie length", FORMERR)
    return content[:CLIENT_COOKIE_BYTES]


def opt_record(options: bytes = b"", flags: int = 0, extended_rcode: int = 0) -> bytes:
    """Encode the OPT record of a response.

    Args:
        options: The encoded options.
        flags: The DO bit, copied from the query (RFC 3225 §3).
        extended_rcode: The upper eight bits of the RCODE.
    """
    return _OPT_FIELDS.pack(OPT, PAYLOAD_BYTES, extended_rcode, flags, len(options)) + options


def encode_option(code: int, content: bytes) -> bytes:
    """Encode an option with this content."""
    return _OPTION_FIELDS.pack(code, len(content)) + content


class Cookies:
    """Generates server cookies in the layout of RFC 9018 §4: version, reserved, timestamp, hash.

    The hash is a keyed BLAKE2b of 8 bytes instead of SipHash-2-4: it is in Python's standard
    library, and only the nodes of one cluster, which share a secret, need to agree. A valid cookie
    proves the client's address. An invalid one is never refused: each answer has a new one.
    """

    __slots__ = ("_keyed_hasher", "_refresh_at", "_stamped_hasher", "_version_and_timestamp")

    def __init__(self, secret: bytes) -> None:
        """`secret` has any length, and is the same on every node of the cluster."""
        self._keyed_hasher = hashlib.blake2b(
            digest_size=8, key=hashlib.blake2b(secret, digest_size=32).digest()
        )
        # Start with the timestamp 0, and let the first real call of `refresh` replace it.
        self._refresh_at = -math.inf
        self.refresh(0.0)
        self._refresh_at = -math.inf

    def refresh(self, now: float) -> None:
        """Set the timestamp to `now`, in Unix seconds. Called once for each batch of packets."""
        # The lower limit detects a clock that was set back.
        if self._refresh_at - STAMP_INTERVAL_S <= now < self._refresh_at:
            return
        self._refresh_at = now + STAMP_INTERVAL_S
        self._version_and_timestamp = b"\1\0\0\0" + (int(now) & 0xFFFFFFFF).to_bytes(4, "big")
        self._stamped_hasher = self._keyed_hasher.copy()
        self._stamped_hasher.update(self._version_and_timestamp)

    def is_valid_in(self, wire: bytes, source: str) -> bool:
        """Whether a query has a server cookie that was recently sent to this address.

        The query isn't parsed, since the hash is a proof wherever in the packet it is.
        """
        start = wire.find(b"\0\x0a\0\x18", 12)
        if start < 0:
            return False
        cookie = wire[start + 4 : start + 28]
        client, version_and_timestamp, digest = cookie[:8], cookie[8:16], cookie[16:]

        age_s = int.from_bytes(self._version_and_timestamp) - int.from_bytes(version_and_timestamp)
        if not -COOKIE_AHEAD_MAX_S <= age_s <= COOKIE_AGE_MAX_S:
            return False
        hasher = self._keyed_hasher.copy()
        hasher.update(version_and_timestamp + client + source.encode())
        return hmac.compare_digest(hasher.digest(), digest)

    def option(self, client: bytes, source: str) -> bytes:
        """Encode the COOKIE option for a client's cookie and address."""
        hasher = self._stamped_hasher.copy()
        hasher.update(client + source.encode())
        return b"\0\x0a\0\x18" + client + self._version_and_timestamp + hasher.digest()
