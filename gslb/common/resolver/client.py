"""A small DNS client, which queries resolvers in turn over UDP, and over TCP after truncation."""

import asyncio
import contextlib
import itertools
import re
import secrets
import socket
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from gslb.common.resolver.dns_query import DnsReply, UnusableReply, encode_query, parse_reply
from gslb.errors import GslbError
from gslb.model.types import host_name

TRY_S = 2.0  # the timeout of one query to one resolver
ROUNDS = 2  # rounds of queries to all resolvers
UDP_BYTES_MAX = 4096  # larger than the payload size that we advertise
SYSTEM_MAX = 3  # resolv.conf(5): MAXNS
RESOLV_CONF = Path("/etc/resolv.conf")


class NoReply(GslbError):
    """No resolver sent a usable reply."""


def _system_settings(*keywords: str) -> list[list[str]]:
    """Return the values of each line in resolv.conf that has one of these keywords."""
    try:
        text = RESOLV_CONF.read_text(errors="replace")
    except OSError:
        return []
    lines = (re.split("[#;]", line)[0].split() for line in text.splitlines())
    return [words[1:] for words in lines if len(words) > 1 and words[0] in keywords]


def system_resolvers() -> list[tuple[str, int]]:
    """Return this machine's resolvers, or [] if resolv.conf can't be read."""
    return [(values[0], 53) for values in _system_settings("nameserver")][:SYSTEM_MAX]


def search_names(name: str) -> list[str]:
    """Return the full names that a name may stand for, in the order of resolv.conf(5)."""
    search_lists = _system_settings("search", "domain")
    if name.endswith(".") or not search_lists:
        return [name]

    expanded = []
    for domain in search_lists[-1]:
        with contextlib.suppress(ValueError):  # the domain is ".", or the name gets too long
            expanded.append(host_name(f"{name}.{domain}"))

    ndots = 1
    for option in itertools.chain(*_system_settings("options")):
        if match := re.fullmatch("ndots:([0-9]{1,2})", option):
            ndots = int(match[1])
    return [name, *expanded] if name.count(".") >= ndots else [*expanded, name]


async def search(resolvers: Sequence[tuple[str, int]], names: Sequence[str], kind: str) -> DnsReply:
    """Return the reply for the first of `search_names` that has addresses or SRV records.

    Raises:
        NoReply: If a lookup fails. The next name may be that of another application, so it isn't
            tried, except after a single label: many resolvers refuse those.
    """
    *others, last = names
    for name in others:
        try:
            reply = await lookup(resolvers, name, kind)
        except NoReply:
            if "." in name:
                raise
        else:
            if reply.addresses or reply.targets:
                return reply
    return await lookup(resolvers, last, kind)


async def lookup(
    resolvers: Sequence[tuple[str, int]], name: str, kind: str, *, over_tcp: bool = False
) -> DnsReply:
    """Return the first usable reply for a name and a record type. `over_tcp` skips UDP.

    Raises:
        NoReply: With the last error of each resolver.
    """
    errors: dict[str, str] = {}
    for _ in range(ROUNDS):
        for host, port in resolvers:
            try:
                async with asyncio.timeout(TRY_S):
                    return await ask_once(host, port, name, kind, over_tcp=over_tcp)
            except TimeoutError:
                errors[f"{host}:{port}"] = f"no answer within {TRY_S:g} s"
            except (UnusableReply, OSError, asyncio.IncompleteReadError) as error:
                errors[f"{host}:{port}"] = str(error) or type(error).__name__
    raise NoReply(
        "; ".join(f"{resolver}: {reason}" for resolver, reason in errors.items())
        or "there is no resolver"
    )


async def ask_once(
    host: str, port: int, name: str, kind: str, *, over_tcp: bool = False, is_recursive: bool = True
) -> DnsReply:
    """Query one resolver, and again over TCP if its reply over UDP is truncated.

    There is no timeout. Raises `UnusableReply`, `OSError` or `EOFError`.
    """
    query_id = secrets.randbelow(65_536)
    send = _query_over_tcp if over_tcp else _query_over_udp
    data = await send(host, port, encode_query(name, kind, query_id, is_recursive=is_recursive))
    reply = parse_reply(data, name, kind, query_id)
    if not reply.truncated:
        return replace(reply, name=name, resolver=(host, port), is_over_tcp=over_tcp)
    if over_tcp:
        raise UnusableReply("it is truncated over TCP, too")
    return await ask_once(host, port, name, kind, over_tcp=True, is_recursive=is_recursive)


async def _query_over_udp(host: str, port: int, message: bytes) -> bytes:
    """Send a DNS message over UDP and return the reply, or raise `OSError`."""
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.connect((host, port))
        await loop.sock_sendall(sock, message)
        data = b""
        while data[:2] != message[:2]:  # replies with another id are ignored: they may be forged
            data = await loop.sock_recv(sock, UDP_BYTES_MAX)
    return data


async def _query_over_tcp(host: str, port: int, message: bytes) -> bytes:
    """Send a DNS message over TCP and return the reply, or raise `OSError` or `EOFError`."""
    reader, writer = await asyncio.open_connection(host, port)
    try:
        writer.write(len(message).to_bytes(2, "big") + message)
        length = int.from_bytes(await reader.readexactly(2), "big")
        return await reader.readexactly(length)
    finally:
        writer.transport.abort()
