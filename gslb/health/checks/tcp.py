"""tcp: a server is up if it accepts a connection and, if `expect` is set, sends that text."""

from __future__ import annotations

from dataclasses import dataclass

from gslb.health.check import BODY_MAX_BYTES, CHECKS, Exchange, ProbeAction, ProbeReply, Result
from gslb.model.units import unescaped


@CHECKS.register("tcp")
@dataclass(frozen=True, slots=True)
class TcpCheck:
    r"""Connects, sends a text and waits for an answer.

    Without `expect` even a frozen process passes, since its kernel accepts connections.

    Attributes:
        send: the text to send first, such as `PING\r\n`; "" sends nothing.
        expect: text that the first 64 KiB of the answer must contain; "" waits for no answer.
    """

    send: str = ""
    expect: str = ""

    def __post_init__(self) -> None:
        for name in ("send", "expect"):
            try:
                unescaped(getattr(self, name))
            except ValueError as error:
                raise ValueError(f"{name}: {error}") from None

    def request(self) -> ProbeAction:
        return Exchange(unescaped(self.send)) if self.send or self.expect else None

    def is_complete(self, data: bytes) -> bool:
        return unescaped(self.expect) in data

    def evaluate(self, reply: ProbeReply) -> Result:
        if not self.expect:
            return Result(True, "connected")
        if self.is_complete(reply.body[:BODY_MAX_BYTES]):
            return Result(True, f"received {self.expect[:40]!r}")
        return Result(False, f"expected {self.expect[:40]!r}, received {reply.body[:40]!r}")
