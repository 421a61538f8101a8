"""Replaces the fields in which single sign-on names the user. A server believes them, so no client may."""

from functools import lru_cache

from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.routing.rewrite import CREDENTIALS, HeaderEdits
from gslb.http.chunked import ChunkDecoder
from gslb.http.forwarding import is_chunked, split_message
from gslb.model import HeadEdits

SETS_MAX = 1024  # cached expressions; the names come from the configuration


@lru_cache(SETS_MAX)
def removal_of(names: tuple[str, ...]) -> HeaderEdits:
    """Return the edits that remove these fields in any spelling, from a head or from trailers."""
    return HeaderEdits(HeadEdits(remove=names))


def filter_trailers(exchange: HttpExchange, names: tuple[str, ...]) -> None:
    """Remove these fields from the trailers that are still to come. Some servers add those to the head."""
    if names and exchange.request.body_left:
        exchange.connection.edit_trailers(removal_of(names).apply)


def set_identity(exchange: HttpExchange, names: tuple[str, ...], lines: bytes) -> None:
    """Remove the fields with one or more `names` from a request, and add the `lines` of its logins.

    The lines are added after the client's Connection field was applied, so that can't drop them.
    """
    remove = removal_of(names).apply
    head, body = split_message(exchange.request.message)
    if is_chunked(head):
        filter_trailers(exchange, names)
        body = _without_trailers(body, names)

    def replaced(old: bytes) -> bytes:
        return b"%b%b\r\n" % (remove(old)[:-2], lines)

    exchange.identified(replaced(exchange.head), replaced(head) + body)


def without_identity(exchange: HttpExchange, message: bytes) -> bytes:
    """Return a request for another region without the identity fields of its route.

    That region's balancer may not be gslb's, or may lack the login, and would pass them on.
    """
    names = unverifiable_fields(exchange.route.config.identity_fields)
    if not names:
        return message
    head, body = split_message(message)
    if is_chunked(head):
        filter_trailers(exchange, names)
        body = _without_trailers(body, names)
    return removal_of(names).apply(head) + body


@lru_cache(SETS_MAX)
def unverifiable_fields(names: tuple[str, ...]) -> tuple[str, ...]:
    """Leave out the client's credentials, which the login of the other region has yet to check."""
    return tuple(name for name in names if name.lower() not in CREDENTIALS)


def _without_trailers(chunks: bytes, names: tuple[str, ...]) -> bytes:
    decoder = ChunkDecoder()
    decoder.feed(chunks)
    if not decoder.rest.endswith(b"\r\n\r\n"):
        return chunks  # the body goes on
    return chunks.removesuffix(decoder.rest) + removal_of(names).apply(decoder.rest)
