"""What control and the workers of a region node tell each other about `gslb pause`."""

from dataclasses import dataclass

PATHS_MAX = 3  # that are named of the requests in flight
PATH_BYTES_MAX = 80


@dataclass(frozen=True, slots=True)
class Pause:
    """The instruction to let the new requests of a service wait.

    Attributes:
        id: Distinguishes it from other pauses of the service.
        expires_at: When it ends at the latest, on the monotonic clock that the processes of a node
            share. So it also ends while control is down.
    """

    id: str
    expires_at: float


@dataclass(frozen=True, slots=True)
class PauseCounts:
    """The requests of a service in one pause. Health checks are not counted.

    Attributes:
        in_flight: Those that a server of this region has yet to answer, except streams and tunnels.
        waited: Those that have had to wait, or still do.
        unanswered: Those from during the pause that have no response yet, whether or not they wait.
        failed: Those from during the pause that got 429 or 5xx, or whose client has given up.
        longest_wait_s: The longest time that one has waited so far.
        paths: The most frequent paths of those in flight.
    """

    in_flight: int = 0
    waited: int = 0
    unanswered: int = 0
    failed: int = 0
    longest_wait_s: float = 0.0
    paths: tuple[str, ...] = ()
