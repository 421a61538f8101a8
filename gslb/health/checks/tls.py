"""tls: a server is up if its certificate is trusted and valid."""

import re
from dataclasses import dataclass

from gslb.health.check import CHECKS, Handshake, ProbeAction, ProbeReply, Result

_HOST = re.compile(r"[A-Za-z0-9._-]{0,253}").fullmatch


@CHECKS.register("tls")
@dataclass(frozen=True, slots=True)
class TlsCheck:
    """A TLS handshake, verified with the CAs in `health.tls` or the pool's `tls`, or the system's.

    Attributes:
        server_name: the name that the certificate must have, also sent as SNI; "" is the pool's, or
            the server's host.
    """

    server_name: str = ""

    def __post_init__(self) -> None:
        if not _HOST(self.server_name):
            raise ValueError(f"server_name {self.server_name!r} is not a host name")

    def request(self) -> ProbeAction:
        return Handshake(self.server_name)

    def evaluate(self, reply: ProbeReply) -> Result:
        """Check the expiry. With an untrusted certificate, the handshake has already failed."""
        if reply.certificate is None:  # with `verify: false`
            return Result(True, "the handshake succeeded; its certificate is not verified")
        if reply.certificate.expires_in_s < 0:
            return Result(False, "its certificate has expired")
        return Result(True, reply.certificate.validity)
