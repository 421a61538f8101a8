"""Response rate limiting: limits the traffic that spoofed queries can direct at a victim.

It counts bytes of amplification, not responses. A response may be three times as large as its
query, as in QUIC (RFC 9000 §8), and only the excess is limited. So a resolver gets ordinary answers
at any rate, and an attacker gains nothing by imitating one.
"""

import math
from collections.abc import Hashable
from collections.abc import Set as AbstractSet

from gslb.edge.dns.floods.networks import Network, block_of

# The headers of IPv4 and UDP count, too. Those of IPv6 are longer, which lowers the amplification.
PACKET_HEADER_BYTES = 28
# The packet loops have this rule inlined, as `answer > 3 * query + 56`.
FREE_FACTOR = 3
# For a network that has proved to have a resolver. This is enough for a signed negative answer.
VERIFIED_FREE_FACTOR = 8
# The part of a network's limit that one answer may use, which leaves room for its other answers.
ANSWER_SHARE = 0.25
# A /16 or /32 gets the limit of this many networks, since a victim may have all of it.
NETWORKS_PER_BLOCK = 16
# With more counters in a window, no further network gets excess bytes. They take about 7 MB.
COUNTERS_MAX = 65_536
WINDOW_S = 1.0


class ResponseRateLimiter:
    """Counts the excess bytes of one worker's responses, in fixed windows.

    Attributes:
        limit_bytes: The excess bytes that a network may get in a window.
        verified: The networks that have used TCP or a valid cookie.
    """

    def __init__(self, limit_bytes: float = math.inf) -> None:
        self.limit_bytes = limit_bytes
        self.verified: AbstractSet[Network] = frozenset()
        self._sent_bytes: dict[Hashable, int] = {}
        self._window_ends_at = -math.inf

    def allows(self, network: Network, query_bytes: int, answer_bytes: int, now: float) -> bool:
        """Decide whether a response may be sent in full, and count it if so."""
        factor = VERIFIED_FREE_FACTOR if network in self.verified else FREE_FACTOR
        free_bytes = factor * (query_bytes + PACKET_HEADER_BYTES) - PACKET_HEADER_BYTES
        excess_bytes = answer_bytes - free_bytes
        if excess_bytes <= 0 or self.limit_bytes == math.inf:
            return True

        sent = self._sent_bytes
        if now >= self._window_ends_at:
            self._window_ends_at = now + WINDOW_S
            sent.clear()

        # The size of its records identifies an answer. Unlike the question, it stays the same for
        # any letter case, client subnet, or name below a wildcard.
        answer = (network, answer_bytes - query_bytes)
        block = block_of(network)
        of_answer = sent.get(answer, 0)
        of_network = sent.get(network, 0)
        of_block = sent.get(block, 0)
        if (
            of_answer >= self.limit_bytes * ANSWER_SHARE
            or of_network >= self.limit_bytes
            or of_block >= self.limit_bytes * NETWORKS_PER_BLOCK
            or (not of_answer and len(sent) >= COUNTERS_MAX)
        ):
            return False

        sent[answer] = of_answer + excess_bytes
        sent[network] = of_network + excess_bytes
        sent[block] = of_block + excess_bytes
        return True
