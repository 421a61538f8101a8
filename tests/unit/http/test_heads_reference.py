"""Generated and damaged heads are judged and forwarded as by a slow reader that takes line by line.

That reader shares no code and no expression with gslb. h11 then reads what is forwarded, too.
"""

import string

import h11
from hypothesis import given

from gslb.errors import HttpError
from gslb.http.forwarding import Peer, request_lines, response_head
from gslb.http.request_head import CHUNKED, request_parser
from gslb.http.response_head import LENGTH, PLAIN, UNTIL_CLOSE, match_head, parse_response
from tests.support.inputs.random_input import RANDOMS

TOKEN = set(string.ascii_letters + string.digits + "!#$%&'*+-.^_`|~")
TEXT = {"\t", *map(chr, range(32, 256))} - {"\x7f"}
HOP_BY_HOP = {"connection", "keep-alive", "te", "transfer-encoding", "upgrade", "proxy-connection"}
OURS = {"x-forwarded-for", "x-request-id", "client-cert", "cf-connecting-ip"}

SHARED_LINES = [
    *["A: b", "Accept:", "Cookie: \xe9", "Teapot: a", "Keep-Calm: 1"] * 2,
    *["Content-Length: 5", "Transfer-Encoding: chunked", "Connection: keep-alive"] * 2,
    "Content-Length: +5",
    "Content-Length: 6",
    "Transfer-Encoding: gzip",
    "Connection: close",
    "Connection: a, Keep-Alive",
    "Keep-Alive: timeout=5",
    "Proxy-Connection: a",
    "Upgrade: a",
    "TE: gzip",
]
REQUEST_LINES = [
    *SHARED_LINES,
    "Host: b",
    "Connection: host",
    "Content_Length: 5",
    "X-Forwarded-For: 192.0.2.1",
    "X_Forwarded.For: 192.0.2.1",
    "X-Forwarded-Port: 443",
    "X-Request-Id: a",
    "Client-Cert: a",
    "CF-Connecting-IP: a",
    "Authorization: NTLM a",
]


def generate(rng, first, required, choices):
    lines = [*required, *rng.choices(choices, k=rng.randint(0, 5))]
    rng.shuffle(lines)
    spellings = [str] * 6 + [str.lower, str.upper, "{}\t".format, lambda a: a.replace(" ", "", 1)]
    fields = "".join(rng.choice(spellings)(line) + "\r\n" for line in lines)
    if rng.random() < 0.3:
        at = rng.randrange(len(fields) - 2)
        fields = fields[:at] + rng.choice("\r\n\0\x7f \t:,_") + fields[at + rng.randint(0, 1) :]
    return f"{first}\r\n{fields}\r\n"


def read_fields(head):
    """Return the lower-case name, the value and the line of each field; None if one is malformed."""
    fields = []
    for line in head.partition("\r\n\r\n")[0].split("\r\n")[1:]:
        name, colon, value = line.partition(":")
        if not (name and colon and set(name) <= TOKEN and set(value) <= TEXT):
            return None
        fields.append((name.lower(), value.strip(" \t"), line))
    return fields


def values(fields, wanted):
    return [value for name, value, _ in fields if name == wanted]


def tokens(fields, name):
    return {part.strip(" \t").lower() for part in ",".join(values(fields, name)).split(",")} - {""}


def judge_request(fields, version):
    """Return the length of the body, or None if the request must be refused."""
    hosts, lengths = values(fields, "host"), values(fields, "content-length")
    codings = [coding.lower() for coding in values(fields, "transfer-encoding")]
    options = tokens(fields, "connection")
    if len(hosts) > 1 or (not hosts and version == "1.1") or len(lengths + codings) > 1:
        return None
    for name, _, port in (host.partition(":") for host in hosts):
        if not name or not set(name) <= {*string.ascii_letters, "_"} or port:
            return None
    if "host" in options or not set("".join(options)) <= TOKEN:
        return None
    if values(fields, "content_length") or values(fields, "transfer_encoding"):
        return None
    if codings:
        return CHUNKED if codings == ["chunked"] and version == "1.1" else None
    return int(length) if (length := "".join(lengths or "0")).isdigit() else None


def is_forwarded(name, options, *, is_trusted):
    hyphenated = name.replace("_", "-").replace(".", "-")
    if hyphenated in HOP_BY_HOP | OURS or name in options:
        return False
    return not hyphenated.startswith("x-forwarded-") or (is_trusted and name == hyphenated)


def lines_without(head, *names):
    lines = head.decode("latin-1").split("\r\n")[1:-2]
    return [line for line in lines if line.partition(":")[0].lower() not in names]


def framing_by_h11(event):
    fields = dict(event.headers)
    assert len(fields.keys() & {b"content-length", b"transfer-encoding"}) <= 1
    if b"content-length" in fields:
        return int(fields[b"content-length"])
    return CHUNKED if b"transfer-encoding" in fields else None


@given(RANDOMS)
def test_requests(rng):
    parser = request_parser(real_ip_header="cf-connecting-ip")
    for _ in range(100):
        version = rng.choice(["1.1", "1.1", "1.1", "1.0"])
        text = generate(rng, f"POST /a HTTP/{version}", ["Host: a"], REQUEST_LINES)
        data = text.encode("latin-1")
        fields = read_fields(text)
        length = None if fields is None else judge_request(fields, version)
        try:
            head = parser.parse(data + b"Host: body\r\n\r\n", rng.choice([0, 0, 9]))
        except HttpError:
            assert length is None, text
            continue

        options = tokens(fields, "connection")
        assert (head.length, head.end) == (length, len(data)), text
        assert head.close == (version == "1.0" or "close" in options)
        peer = Peer(b"192.0.2.9", rng.random() < 0.5, real_ip_header="cf-connecting-ip")
        sent = data if head.is_plain else request_lines(head, peer, b"default") + b"\r\n"
        kept = [a for name, _, a in fields if is_forwarded(name, options, is_trusted=peer.trusted)]
        added = [] if values(fields, "host") else ["Host: default"]
        assert lines_without(sent, "connection", "transfer-encoding") == added + kept, text
        assert tokens(read_fields(sent.decode("latin-1")), "connection") <= {"keep-alive"}

        reader = h11.Connection(h11.SERVER)
        reader.receive_data(sent)
        assert (framing_by_h11(reader.next_event()) or 0) == length


def judge_response(fields):
    """Return the length of the body, or None if it is ambiguous."""
    codings = tokens(fields, "transfer-encoding")
    if codings - {"chunked"}:
        return None
    if codings:
        return CHUNKED
    lengths = {a.strip() for value in values(fields, "content-length") for a in value.split(",")}
    if not lengths:
        return UNTIL_CLOSE
    return int(length) if len(lengths) == 1 and (length := lengths.pop()).isdigit() else None


@given(RANDOMS)
def test_responses(rng):
    for _ in range(100):
        first = rng.choice(["HTTP/1.1 200 OK", "HTTP/1.1 200 OK", "HTTP/1.1 500 ", "HTTP/1.0 200"])
        text = generate(rng, first, [rng.choice(["Date: today", "Server: a"])], SHARED_LINES)
        fields = read_fields(text)
        try:
            head = parse_response(text.encode("latin-1") + b"body", rng.choice([0, 0, 9]))
        except HttpError:
            assert fields is None or judge_response(fields) is None, text
            continue

        sent = head.data[: head.end]
        match = match_head(text.encode("latin-1"))
        if match[PLAIN] is not None:
            assert (int(match[LENGTH] or CHUNKED), head.close) == (head.length, False)
        else:
            sent = response_head(head, head.length, False, b"now")
        reader = h11.Connection(h11.CLIENT)
        reader.send(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
        reader.receive_data(sent)
        length = framing_by_h11(reader.next_event())
        assert head.length == (UNTIL_CLOSE if length is None else length)
        if fields is None:
            assert head.close, text  # it was corrected, so its end is uncertain
            continue

        options = tokens(fields, "connection")
        if not set("".join(options)) <= TOKEN:
            assert head.close, text
            continue
        assert (head.length, head.data[head.end :]) == (judge_response(fields), b"body"), text
        dropped = HOP_BY_HOP | options | {"content-length"}
        kept = [line for name, _, line in fields if name not in dropped]
        added = [] if values(fields, "date") else ["Date: now"]
        framing = "connection", "content-length", "transfer-encoding"
        assert lines_without(sent, *framing) == kept + added, text
        is_old = "1.0" in first and (head.length == CHUNKED or "keep-alive" not in options)
        is_doubled = values(fields, "content-length") and values(fields, "transfer-encoding")
        assert head.close == bool(is_old or is_doubled or "close" in options), text
