"""What a DNS worker reports to control about the sources of its queries."""

from collections import Counter
from dataclasses import dataclass, field

from gslb.edge.dns.floods.networks import Network


@dataclass(slots=True)
class SourceReport:
    """A worker's observations of about a second.

    Attributes:
        active: A sample of the networks that asked for existing names. They may be spoofed.
        verified: Networks that used TCP or a valid cookie, which can't be spoofed.
        overloading: If the queue of known resolvers keeps overflowing, a sample of its packets.
        is_flooded: Whether any queue was flooded.
        dropped_known: Queries of known resolvers that the kernel dropped from a full queue.
        dropped_unknown: The same for all other sources.
        limited: Responses that the rate limit truncated.
        last_limited: The network of the last of them.
    """

    active: set[Network] = field(default_factory=set)
    verified: set[Network] = field(default_factory=set)
    overloading: Counter[Network] = field(default_factory=Counter)
    is_flooded: bool = False
    dropped_known: int = 0
    dropped_unknown: int = 0
    limited: int = 0
    last_limited: Network = b""
