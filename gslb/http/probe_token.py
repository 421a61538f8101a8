"""The token by which a region recognizes its cluster's health probes.

Under overload, these probes are served first. A probe has the token in the field X-Gslb-Probe. Over
TLS, it also offers the token as an application protocol (ALPN), so that the region finds it in the
ClientHello, before it spends time on the handshake.

The token is derived from `secrets.cookie`, so a client can't use the reserve for probes by
imitating one. It is not encrypted: whoever reads it on the network gains a slot in a short queue,
and can keep requests out of the metrics.

The check of a service must also pass `allow`, `deny`, concurrency limits and the wait for a manual
failback, so it has a signature after the token.
That is valid only for the check's method, host and target, and TLS encrypts it. It has no time, so
that a wrong clock can't take a service down.
"""

import hmac
from collections.abc import Iterable

from gslb.http.request import Request

FIELD = "X-Gslb-Probe"
FROM_EDGE = b";edge"  # follows the token in an edge's probe of a region
# One of these follows that, if the region has a manual failback and the edge knows the holds. They are
# for a node that has no other way to learn them: see control/failback/catch_up.py.
HELD, NOT_HELD = b";held", b";free"
SEARCHED_BYTES = 4_096  # a ClientHello, or the head of a probe, is shorter
_TOKEN_DIGITS = 24
_SIGNATURE = b";sig="


def probe_tokens(cluster: str, secrets: Iterable[str]) -> tuple[bytes, ...]:
    """Return a token for each secret, or for the cluster's name if there is no secret.

    Probes send the first one.
    """
    keys = [secret.encode() for secret in secrets] or [cluster.encode()]
    digests = [hmac.digest(key, b"gslb probe token", "sha256").hex() for key in keys]
    return tuple(b"gslb-" + digest[:_TOKEN_DIGITS].encode() for digest in digests)


def has_token(data: bytes, tokens: Iterable[bytes]) -> bool:
    """Whether the first bytes of a connection or of a request are those of a probe."""
    for token in tokens:  # noqa: SIM110 - runs for each request under load; `any` is twice as slow
        if data.find(token, 0, SEARCHED_BYTES) >= 0:
            return True
    return False


def check_signature(secret: bytes, method: bytes, host: str, target: bytes) -> bytes:
    """Return what the check of a service appends to its token."""
    message = b"\n".join((b"gslb check", method, host.lower().encode(), target))
    return _SIGNATURE + hmac.digest(secret, message, "sha256").hex()[:_TOKEN_DIGITS].encode()


def is_signed_check(request: Request, secrets: Iterable[bytes]) -> bool:
    """Whether a request is the check of a service, signed with one of these secrets."""
    _, mark, digits = (request.header(FIELD.encode()) or b"").partition(_SIGNATURE)
    return bool(mark) and any(
        hmac.compare_digest(
            mark + digits,
            check_signature(secret, request.method, request.sent_host, request.target),
        )
        for secret in secrets
    )
