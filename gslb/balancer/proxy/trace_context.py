"""Reads and writes the field `traceparent` of W3C Trace Context, and decides on sampling.

A request keeps the trace ID that it comes with. But if any client could set the flag *sampled*, it
could have all its requests traced, by us and by our servers. So a stranger's flag is replaced, and
our decision is passed on even if it is "no". Otherwise the next node would decide again.

A signed hop field doesn't prove that a node has made that decision: one without `tracing` passes on
what its client has sent. So a node that has decided also sends DECIDED. All versions remove such a
field from a client's request, as they do with any other X-Forwarded-*.
"""

import re
from random import getrandbits, random
from typing import NamedTuple

SAMPLED = 0x01
RANDOM = 0x02  # the trace ID is random (Level 2). Any other flag must not be passed on.
DECIDED = b"X-Forwarded-Sampling: decided\r\n"

_FIELD = re.compile(rb"(?<=\n)(?i:traceparent):([^\n]*+)\n")
_BOTH_FIELDS = re.compile(rb"(?<=\n)(?i:trace(?:parent|state)):[^\n]*+\n")
_has_either = re.compile(rb"\n(?i:trace(?:parent|state)):").search
_has_decided = re.compile(rb"\n(?i:x-forwarded-sampling):").search
# A later version may have more parts. An ID that has only zeros is invalid.
_match_value = re.compile(
    rb"(?!ff|00.{53}-)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(?:-.*)?"
).fullmatch


class TraceContext(NamedTuple):
    """The place of a request in its trace. The IDs are hexadecimal.

    Attributes:
        span_id: The parent that the next hop is told.
        parent_id: The parent of that span; b"" if it has none.
    """

    trace_id: bytes
    span_id: bytes
    flags: int
    parent_id: bytes = b""

    @property
    def line(self) -> bytes:
        """The header line for the next hop."""
        return b"traceparent: 00-%b-%b-%02x\r\n" % self[:3]

    def child(self) -> TraceContext:
        return TraceContext(self.trace_id, _new_span_id(), self.flags, self.span_id)


def has_decision(head: bytes) -> bool:
    """Whether a request has the field DECIDED."""
    return _has_decided(head) is not None


def join_trace(message: bytes, share: float, *, is_trusted: bool) -> tuple[TraceContext, bytes]:
    """Continue the trace of a request, or begin one.

    Args:
        message: The request's head, and whatever follows it.
        share: The probability that it is sampled, if the decision is ours.
        is_trusted: Whether the sender may make that decision.

    Returns:
        The context, and the message with its `line` as the only `traceparent`.
    """
    lines, end, body = message.partition(b"\r\n\r\n")
    lines += b"\r\n"
    received = None
    if _has_either(lines):
        received = _parse(_FIELD.findall(lines))
        # A `tracestate` belongs to the trace that its `traceparent` names.
        lines = (_FIELD if received else _BOTH_FIELDS).sub(b"", lines)

    own_flags = SAMPLED if random() < share else 0  # noqa: S311 - a sample is not cryptography
    if received is None:
        context = TraceContext(b"%032x" % (getrandbits(128) or 1), _new_span_id(), own_flags)
    elif is_trusted:
        context = received.child() if received.flags & SAMPLED else received
    else:
        flags = (received.flags & RANDOM) | own_flags
        # If the client doesn't record its own span, ours would have a parent that never arrives.
        parent_id = received.span_id if received.flags & SAMPLED else b""
        context = TraceContext(received.trace_id, _new_span_id(), flags, parent_id)
    return context, b"%b%b\r\n%b" % (lines, context.line, body) if end else message


def _parse(values: list[bytes]) -> TraceContext | None:
    match = _match_value(values[0].strip(b" \t\r")) if len(values) == 1 else None
    if match is None:
        return None
    return TraceContext(match[1], match[2], int(match[3], 16) & (SAMPLED | RANDOM))


def _new_span_id() -> bytes:
    return b"%016x" % (getrandbits(64) or 1)
