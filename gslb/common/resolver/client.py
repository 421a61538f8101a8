"""A small DNS client, which queries resolvers in turn over UDP, and over TCP after truncation."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Sequence
from pathlib import Path

from gslb.common.resolver.dns_query import DnsReply, UnusableReply, encode_query, parse_reply
from gslb.errors import GslbError

TRY_S = 2.0  # the timeout of one query to one resolver
ROUNDS = 2  # rounds of queries to all resolvers
UDP_BYTES_MAX = 4096  # larger than the payload size that we advertise
SYSTEM_MAX = 3  # resolv.conf(5): MAXNS


class NoReply(GslbError):
    """No resolver sent a usable reply."""


def system_resolvers(file: Path = Path("/etc/resolv.conf")) -> list[tuple[str, int]]:
    """Return this machine's resolvers, or [] if the file can't be read."""
    try:
        lines = file.read_text(errors="replace").splitlines()
    except OSError:
        return []
    resolvers = []
    for line in lines:
        words = line.split()
        if len(words) > 1 and words[0] == "nameserver":
            resolvers.append((words[1], 53))
    return resolvers[:SYSTEM_MAX]


async def lookup(resolvers: Sequence[tuple[str, int]], name: str, kind: str) -> DnsReply:
    """Return the first usable reply for a name and a record type.

    Raises:
        NoReply: With the last error of each resolver.
    """
    errors: dict[str, str] = {}
    for _ in range(ROUNDS):
        for host, port in resolvers:
            try:
                async with asyncio.timeout(TRY_S):
                    return await _query(host, port, name, kind)
            except TimeoutError:
                errors[f"{host}:{port}"] = f"no answer within {TRY_S:g} s"
            except (UnusableReply, OSError, asyncio.IncompleteReadError) as error:
                errors[f"{host}:{port}"] = str(error) or type(error).__name__
    raise NoReply(
        "; ".join(f"{resolver}: {reason}" for resolver, reason in errors.items())
        or "there is no resolver"
    )


async def _query(host: str, port: int, name: str, kind: str) -> DnsReply:
    """Query one resolver over UDP, and again over TCP if the reply is truncated."""
    query_id = secrets.randbelow(65_536)
    wire = encode_query(name, kind, query_id)
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.connect((host, port))
        await loop.sock_sendall(sock, wire)
        data = b""
        while data[:2] != wire[:2]:  # replies with another id are ignored: they may be forged
            data = await loop.sock_recv(sock, UDP_BYTES_MAX)
    reply = parse_reply(data, name, kind, query_id)
    if reply.truncated:
        reply = parse_reply(await _query_over_tcp(host, port, wire), name, kind, query_id)
        if reply.truncated:
            raise UnusableReply("it is truncated over TCP, too")
    return reply


async def _query_over_tcp(host: str, port: int, message: bytes) -> bytes:
    """Send a DNS message over TCP and return the reply, or raise `OSError` or `EOFError`."""
    reader, writer = await asyncio.open_connection(host, port)
    try:
        writer.write(len(message).to_bytes(2, "big") + message)
        length = int.from_bytes(await reader.readexactly(2), "big")
        return await reader.readexactly(length)
    finally:
        writer.transport.abort()
