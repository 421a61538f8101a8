"""A finished span, on its way from a worker through control to the exporter."""

from typing import Literal, NamedTuple

SpanKind = Literal["SERVER", "CLIENT", "INTERNAL"]
Attributes = dict[str, str | int]


class Span(NamedTuple):
    """A span of OpenTelemetry. It travels as a JSON array, and its IDs are hexadecimal.

    Attributes:
        parent_id: "" for the first span of a trace.
        started_s: In Unix time, like `ended_s`.
        attributes: They have `error.type` if it has failed.
    """

    trace_id: str
    id: str
    parent_id: str
    name: str
    kind: SpanKind
    started_s: float
    ended_s: float
    attributes: Attributes
