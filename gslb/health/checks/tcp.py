"""tcp: a server is up if it accepts a connection and, if `expect` is set, sends that text."""

from dataclasses import dataclass

from gslb.health.check import BODY_MAX_BYTES, CHECKS, Exchange, ProbeAction, ProbeReply, Result
from gslb.model.units import unescaped


@CHECKS.register("tcp")
@dataclass(frozen=True)  # without slots: see ProbeCommand
class TcpCheck:
    r"""Connects, sends a text and waits for an answer.

    Without `expect` even a frozen process passes, since its kernel accepts connections.

    Attributes:
        greeting: text to wait for before `send`, such as `220 ` in SMTP; "" sends at once.
        send: the text to send, such as `PING\r\n`; "" sends nothing.
        expect: text that the first 64 KiB of the answer must contain; "" waits for no answer.
    """

    greeting: str = ""
    send: str = ""
    expect: str = ""

    def __post_init__(self) -> None:
        for name in ("greeting", "send", "expect"):
            try:
                unescaped(getattr(self, name))
            except ValueError as error:
                raise ValueError(f"{name}: {error}") from None
        if self.greeting and not self.send:
            raise ValueError("greeting only delays send: add send, or write the text as expect")

    def request(self) -> ProbeAction:
        if not self.send and not self.expect:
            return None
        return Exchange(unescaped(self.send), greeting=unescaped(self.greeting))

    def is_complete(self, data: bytes) -> bool:
        return unescaped(self.expect) in data

    def evaluate(self, reply: ProbeReply) -> Result:
        if unescaped(self.greeting) not in reply.greeting:
            received = reply.greeting[:40]
            return Result(
                False, f"expected the greeting {self.greeting[:40]!r}, received {received!r}"
            )
        if not self.expect:
            return Result(True, "connected")
        if self.is_complete(reply.body[:BODY_MAX_BYTES]):
            return Result(True, f"received {self.expect[:40]!r}")
        return Result(False, f"expected {self.expect[:40]!r}, received {reply.body[:40]!r}")
