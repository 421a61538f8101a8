"""Sends a probe and evaluates the reply. No other code reads what checked servers answer."""

import asyncio
import errno
import logging
import os
import ssl
from contextlib import nullcontext
from dataclasses import replace
from functools import lru_cache

from gslb.common.tasks import Contained
from gslb.errors import HttpError
from gslb.health.check import (
    Command,
    Exchange,
    Handshake,
    ProbeAction,
    ProbeReply,
    ProbeRequest,
    ProbeResult,
)
from gslb.health.load_report import FIELD, parse_report
from gslb.health.probing.probes import (
    ProbeNotes,
    ProbeTarget,
    connect,
    exchange,
    run_command,
    send_request,
)
from gslb.health.probing.timeout import ProbeTimeout
from gslb.http.tls.contexts import HTTP, client_contexts, tls_reason
from gslb.http.tls.material import TlsSecrets
from gslb.model import ServerTls

# At most this many commands run at once. The wait for a slot doesn't count towards the timeout.
COMMANDS_MAX = 16
CONTEXTS_MAX = 1000
EXCERPT_MAX_BYTES = 4096
NOT_EVALUATED = ProbeResult(False, "its reply can't be evaluated: see this node's log")
# The errors of a host without a route, with IPv6 switched off, and with a kernel that lacks it.
_NO_ROUTE = (errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)

log = logging.getLogger("gslb.control")


class Prober:
    """Sends single probes over HTTP, TCP, UDP or TLS, runs commands, and evaluates the results.

    The target's check decides what is sent, and whether the reply is good. This class adds the
    timeout and the TLS context, and turns every error into a failed result with a readable reason.
    `ProbeRunner` decides when probes are sent.
    """

    def __init__(self) -> None:
        self._command_slots = asyncio.Semaphore(COMMANDS_MAX)
        self.keys = TlsSecrets()
        self._cached_context = lru_cache(CONTEXTS_MAX)(self._make_context)  # equal probes share it

    def certify(self, keys: TlsSecrets) -> None:
        """Use these certificates and CAs from now on."""
        self.keys = keys
        self._cached_context.cache_clear()

    def _make_context(self, tls: ServerTls, alpn: str, token: str) -> ssl.SSLContext:
        context = client_contexts([tls], {}, self.keys, log.error, alpn)[tls]
        if token:
            context.set_alpn_protocols([alpn, token])
        return context

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Send one probe. Raises nothing but CancelledError.

        If the target has several addresses, the reason for a failure names the address.
        """
        result = NOT_EVALUATED
        notes = ProbeNotes(next(iter(target.addresses), ""))
        timer = None
        with Contained(f"a probe of {target.url}"):
            request = target.check.request()
            timer = ProbeTimeout(target, uses_tcp=uses_tcp(request))
            notes.on_connect = timer.on_connect
            result = await self._send_and_evaluate(target, request, timer, notes)
            if target.inverted:
                result = replace(result, ok=not result.ok, reason=f"inverted: {result.reason}")
        # Also after a bug in the check: a pool fails open only if its servers accept connections.
        if timer is not None and result.round_trip_s is None:
            result = replace(result, round_trip_s=timer.sample_s)
        if not result.ok and len(target.addresses) > 1:
            return replace(result, reason=f"{notes.address}: {result.reason}")
        return result

    async def _send_and_evaluate(
        self, target: ProbeTarget, request: ProbeAction, timer: ProbeTimeout, notes: ProbeNotes
    ) -> ProbeResult:
        """Send the request, and evaluate the reply. I/O errors become failed results."""
        try:
            context = self._context_for(target, request)
            slot = self._command_slots if isinstance(request, Command) else nullcontext()
            async with slot, timer.start():
                reply = await self._send(target, request, context, notes)
        except TimeoutError:
            reason = timer.reason()
            if notes.has_gap:
                reason = f"large packets are dropped (check the path MTU): {reason}"
            is_accepted = not timer.is_connecting
            has_stalled = is_accepted and target.tolerates_slowness and not notes.has_gap
            return ProbeResult(False, reason, may_be_overload=is_accepted, has_stalled=has_stalled)
        except ssl.SSLError as error:
            return ProbeResult(False, f"TLS failed: {tls_reason(error)}")
        except ConnectionResetError:
            return ProbeResult(False, "connection closed before the reply was complete")
        except HttpError as error:
            return ProbeResult(False, f"a malformed reply: {error}")
        except OSError as error:
            reason = _describe_os_error(error)
            if isinstance(request, Command):
                reason = f"can't be run: {reason}"
            return ProbeResult(False, reason, lacks_route=error.errno in _NO_ROUTE)
        except ValueError as error:  # an invalid URL that the validation has missed
            return ProbeResult(False, f"the probe can't be sent: {type(error).__name__}")

        result = target.check.evaluate(reply)
        load, _ = parse_report(reply.headers.get(FIELD.decode(), "").encode("latin-1"))
        return ProbeResult(
            result.ok,
            result.reason,
            result.excerpt[:EXCERPT_MAX_BYTES],
            reply.certificate,
            round_trip_s=timer.sample_s,
            may_be_overload=reply.status == 503,
            load=load,
        )

    def _context_for(self, target: ProbeTarget, action: ProbeAction) -> ssl.SSLContext | None:
        """Return the TLS context for a probe, or None if it doesn't use TLS."""
        if not (target.url.startswith("https:") or isinstance(action, Handshake)):
            return None
        # All server names share one context.
        tls = replace(target.tls or ServerTls(), server_name="", sni_from_host=False)
        return self._cached_context(
            tls, action.alpn if isinstance(action, Exchange) else HTTP, target.token
        )

    async def _send(
        self,
        target: ProbeTarget,
        action: ProbeAction,
        context: ssl.SSLContext | None,
        notes: ProbeNotes,
    ) -> ProbeReply:
        if isinstance(action, ProbeRequest):
            return await send_request(target, action, context, notes)
        if isinstance(action, Exchange):
            return await exchange(target, action, context, notes)
        if isinstance(action, Handshake):
            name = action.server_name or target.server_name
            return await connect(replace(target, server_name=name), context, notes)
        if isinstance(action, Command):
            return await run_command(target, action)
        return await connect(target, None, notes)


def uses_tcp(action: ProbeAction) -> bool:
    """Whether a probe begins with a connection to its target."""
    if isinstance(action, Exchange):
        return not action.udp
    return not isinstance(action, Command)


def for_monitoring(target: ProbeTarget) -> ProbeTarget:
    """Return a target for the periodic probes of a region or a service, whose failure moves clients.

    An inverted check passes by a timeout, so it keeps the short one.
    """
    is_default = target.timeout_s is None and not target.inverted
    tolerates_slowness = False
    with Contained(f"a probe of {target.url}"):  # the check may be a plug-in
        tolerates_slowness = is_default and uses_tcp(target.check.request())
    return replace(target, overlapping=True, tolerates_slowness=tolerates_slowness)


_LOCAL_RESOURCES = {
    errno.EADDRNOTAVAIL: "local port or source address",  # the latter if IPv6 is switched off
    errno.EMFILE: "file descriptor",
    errno.ENFILE: "file descriptor",
    errno.ENOBUFS: "memory for sockets",
    errno.ENOMEM: "memory",
}


def _describe_os_error(error: OSError) -> str:
    """Return the message for an error, such as `Connection refused`. Some blame this host."""
    if error.errno in _LOCAL_RESOURCES:
        return f"the probing host has no {_LOCAL_RESOURCES[error.errno]} left"
    if error.errno and error.errno > 0:
        return os.strerror(error.errno)
    return error.strerror or type(error).__name__
