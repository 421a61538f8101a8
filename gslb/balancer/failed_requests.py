"""Counts failed requests by server, path, kind and client.

Each worker fills a `FailureTable`, and sends its contents to the control process once a second.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from gslb.common.text import Untrusted
from gslb.http.paths import path_prefix

COUNTED_MAX = 300  # failed requests that a worker counts per second; it ignores the rest
KINDS_MAX = 50  # distinct kinds among them
CLIENT_MAX = 5  # distinct kinds per client, so that one client can't hide the failures of others
NEARLY_ALL = 0.9  # the share of the failures that `common_path` must cover
HOST_MAX = 100

_TRUNCATING_KINDS = frozenset({"truncated", "idle_timeout"})
_CLIENT_FIELD = b"\r\nX-Real-IP: "


class FailedRequest(NamedTuple):
    """A kind of failed request.

    Attributes:
        pool: The name of the pool.
        server: The server's id; "" if no server answered, and the client got an error from gslb.
        kind: The status that the client got, or why a try failed, as in `own_responses.ERRORS`.
        host: The host that the client requested.
        path: The first segments of the path; "" if it is no longer known.
        client: The client's address.
    """

    pool: str
    server: str
    kind: str
    host: Untrusted
    path: Untrusted
    client: str

    @property
    def is_seen(self) -> bool:
        """Whether the client got an error or a truncated response, and not a successful retry."""
        return not self.server or self.kind.isdigit() or self.kind in _TRUNCATING_KINDS


FailureCounts = tuple[tuple[FailedRequest, int], ...]


class FailureTable:
    """Counts the failed requests of one worker, until `take` hands them over.

    The table is a sample: its size and the work for it stay small, however many requests fail.
    """

    def __init__(self) -> None:
        self._counts: dict[FailedRequest, int] = {}
        self._kinds_by_client: Counter[str] = Counter()
        self._remaining = COUNTED_MAX

    def add(
        self, pool: str, server: str, kind: str, host: str, message: bytes, peer: bytes
    ) -> None:
        """Count a failed request.

        Args:
            pool: The name of the pool.
            server: The server's id; "" if no server answered.
            kind: The status that the client got, or why the try failed.
            host: The host that the client requested.
            message: The request as it was sent to the server; b"" if it is no longer known.
            peer: The address of the connection, for a message that doesn't name its client.
        """
        if not self._remaining:
            return
        self._remaining -= 1
        path, client = origin_of(message)
        failure = FailedRequest(
            pool,
            server,
            kind,
            Untrusted(host[:HOST_MAX]),
            Untrusted(path),
            client or peer.decode("latin-1"),
        )
        if failure in self._counts:
            self._counts[failure] += 1
        elif len(self._counts) < KINDS_MAX and self._kinds_by_client[failure.client] < CLIENT_MAX:
            self._counts[failure] = 1
            self._kinds_by_client[failure.client] += 1

    def take(self) -> FailureCounts:
        """Return all failures with their counts, and reset the table."""
        counts = tuple(self._counts.items())
        if counts:
            self._counts.clear()
            self._kinds_by_client.clear()
            self._remaining = COUNTED_MAX
        return counts


def origin_of(message: bytes) -> tuple[str, str]:
    """Return the first segments of a request's path, and the client in its X-Real-IP header."""
    line_end = message.find(b"\r\n")
    target_start = message.find(b" ", 0, max(0, line_end)) + 1
    path = path_prefix(message[target_start:line_end]) if target_start else b""
    head_end = message.find(b"\r\n\r\n")
    value_start = message.rfind(_CLIENT_FIELD, 0, max(0, head_end)) + len(_CLIENT_FIELD)
    client = (
        message[value_start : message.find(b"\r\n", value_start)]
        if value_start >= len(_CLIENT_FIELD)
        else b""
    )
    return path.decode("ascii"), client.decode("latin-1")


def common_path(counts: Mapping[Untrusted, int]) -> Untrusted | None:
    """Return the longest path prefix that covers nearly all of these failures, if there is one."""
    prefix = ""
    total = sum(counts.values())
    while True:
        depth = prefix.count("/") + 2
        prefix_counts = Counter[str]()
        for failed, count in counts.items():
            prefix_counts["/".join(failed.raw.split("/")[:depth])] += count
        path, count = prefix_counts.most_common(1)[0] if prefix_counts else ("", 0)
        if count < NEARLY_ALL * total or path in {prefix, "", "/"}:
            return Untrusted(prefix) if prefix else None
        prefix = path
