"""The interface through which a worker's proxy reports to control."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from gslb.balancer.breakers.outcomes import Outcome
from gslb.balancer.failed_requests import FailureCounts
from gslb.balancer.limits.rate import Usage
from gslb.health.drill_counts import DrillCounts, DrillGroup
from gslb.health.passive.samples import RequestSample
from gslb.model.pauses import PauseCounts


def _unreachable(*_: object) -> bool:
    return False


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlChannel:
    """Each function sends one message, and returns False if control is unreachable.

    By default nothing is sent. The front door only reports what its clients have got, and its spans.

    Control may refuse a message, or exit before it reads one. So no worker may depend on a message
    for long. A server that it has taken out returns unless control opens the breaker, a permit or a
    lookup expires, and sessions are sent again. The other messages are counts and hints.

    Attributes:
        send_outcomes: Reports the results of requests, for circuit breakers.
        send_request_samples: Reports what clients have got, and in how many seconds.
        send_failures: Reports failed requests by server, path and client.
        send_unreachable: Reports that no usable server of this pool accepts connections any more.
        send_usage: Reports the requests that shared rate limits have admitted.
        send_sessions: Reports the new and changed sessions of a pool.
        look_up_sessions: Requests the sessions of a pool with these keys.
        send_used_sessions: Reports the sessions that are used while the region drains.
        send_pause_progress: Reports the requests of a service in the pause with this id.
        send_drill_samples: Reports the latest requests in the drill with this id.
        send_spans: Hands over finished spans. Its arguments are the fields of NewSpans.
    """

    send_outcomes: Callable[[tuple[Outcome, ...]], bool] = _unreachable
    send_request_samples: Callable[[tuple[RequestSample, ...], float], bool] = _unreachable
    send_failures: Callable[[FailureCounts], bool] = _unreachable
    send_unreachable: Callable[[str], bool] = _unreachable
    send_usage: Callable[[tuple[Usage, ...]], bool] = _unreachable
    send_sessions: Callable[[str, tuple[tuple[bytes, str], ...]], bool] = _unreachable
    look_up_sessions: Callable[[str, tuple[bytes, ...]], bool] = _unreachable
    send_used_sessions: Callable[[frozenset[bytes]], bool] = _unreachable
    send_pause_progress: Callable[[str, str, PauseCounts], bool] = _unreachable
    send_drill_samples: Callable[[str, Mapping[DrillGroup, DrillCounts]], bool] = _unreachable
    send_spans: Callable[[bytes, int, int], bool] = _unreachable


NO_CONTROL = ControlChannel()
