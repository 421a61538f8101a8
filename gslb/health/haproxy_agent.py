"""Parses the replies of HAProxy agents.

A reply is one line of ASCII with words such as `75%`, `ready`, `drain`, `maint`, `up`,
`down#reason` and `maxconn:30`, in any order, separated by spaces, tabs or commas (HAProxy
Configuration Manual, "agent-check"). A setting that a reply doesn't mention keeps its value, as do
all settings if the agent is unreachable. `maxconn` is shown, but has no effect.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import ClassVar

from gslb.common.text import quoted
from gslb.health.check import Exchange, ProbeAction, ProbeReply, Result
from gslb.model import State

LINE_MAX = 512
PERCENT_MAX = 1000
REASON_MAX = 100
_WORDS = re.compile(r"[ \t,]+")
_PERCENT = re.compile(r"(\d{1,4})%").fullmatch
_MAXCONN = re.compile(r"maxconn:(\d{1,7})").fullmatch
_DOWN = frozenset({"down", "failed", "fail", "stopped"})


@dataclass(frozen=True, slots=True)
class AgentReply:
    """The settings that result from all replies of an agent so far.

    Attributes:
        share: The share of the server's weight to use.
        admin_state: "drain", "maint" or "".
        down: The word that marked the server down, with the reason; "" if it isn't down.
        maxconn: The reported connection limit.
        unknown_words: The unknown words in the last reply.
    """

    share: float = 1.0
    admin_state: str = ""
    down: str = ""
    maxconn: int | None = None
    unknown_words: tuple[str, ...] = ()

    @property
    def state(self) -> State | None:
        """The server's state according to its agent; None if its checks decide."""
        if self.down:
            return State.DOWN
        if self.admin_state:
            return State.DRAINING
        return None

    @property
    def text(self) -> str:
        parts = [self.down, self.admin_state, f"{self.share:.0%}"]
        if self.maxconn is not None:
            parts.append(f"maxconn:{self.maxconn} is ignored")
        parts += [f"{word!r} is not recognized" for word in self.unknown_words]
        return ", ".join(part for part in parts if part)


def update_reply(before: AgentReply, body: bytes) -> AgentReply:
    """Apply another reply of the agent to its settings."""
    line = body[:LINE_MAX].partition(b"\n")[0].decode("ascii", "replace").strip()
    words, _, comment = line.partition("#")
    settings = before
    unknown_words = []
    for word in filter(None, _WORDS.split(words.strip())):
        lower = word.lower()
        if (match := _PERCENT(lower)) and int(match[1]) <= PERCENT_MAX:
            settings = replace(settings, share=int(match[1]) / 100)
        elif match := _MAXCONN(lower):
            settings = replace(settings, maxconn=int(match[1]))
        elif lower in ("drain", "maint"):
            settings = replace(settings, admin_state=lower)
        elif lower == "ready":
            settings = replace(settings, admin_state="")
        elif lower == "up":
            settings = replace(settings, down="")
        elif lower in _DOWN:
            reason = "".join(char for char in comment.strip()[:REASON_MAX] if char.isprintable())
            settings = replace(settings, down=f"{lower}: {quoted(reason)}" if reason else lower)
        else:
            unknown_words.append(word[:32])
    return replace(settings, unknown_words=tuple(unknown_words[:8]))


@dataclass(frozen=True, slots=True)
class AgentQuery:
    """Connects to an agent, sends `send` and reads a line. It has the interface of a check."""

    name: ClassVar[str] = "agent"
    send: bytes = b""

    def request(self) -> ProbeAction:
        return Exchange(self.send)

    def is_complete(self, data: bytes) -> bool:
        return b"\n" in data or len(data) > LINE_MAX

    def evaluate(self, reply: ProbeReply) -> Result:
        """Fail only if the reply is empty."""
        ok = bool(reply.body.strip())
        return Result(ok, "" if ok else "its reply is empty", reply.body[:LINE_MAX])
