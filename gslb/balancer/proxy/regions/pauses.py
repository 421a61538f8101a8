"""A worker's part in `gslb pause`: which requests are paused, and what control hears of them."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.proxy.phases import BEFORE_RESPONSE
from gslb.balancer.proxy.reports.pause_tally import PauseTally
from gslb.balancer.proxy.request_meter import RequestMeter
from gslb.model.pauses import PATH_BYTES_MAX, PATHS_MAX, Pause, PauseCounts


class Pauses:
    """The paused services of one worker. primary.py lets their requests wait.

    Args:
        clock: Returns monotonic seconds.
        meter: Knows the services of a request.
        send: See `ControlChannel.send_pause_progress`.

    Attributes:
        tallies: By service, for as long as it is paused or requests of its pause are unanswered.
    """

    def __init__(
        self,
        clock: Callable[[], float],
        meter: RequestMeter,
        send: Callable[[str, str, PauseCounts], bool],
    ) -> None:
        self._clock = clock
        self._meter = meter
        self._send = send
        self._paused: Mapping[str, Pause] = {}
        self.tallies: dict[str, PauseTally] = {}

    def update(self, paused: Mapping[str, Pause]) -> None:
        """Apply `Status.paused`."""
        self._paused = paused
        for service, pause in paused.items():
            tally = self.tallies.get(service)
            if self._is_paused(service) and (tally is None or tally.id != pause.id):
                self.tallies[service] = PauseTally(service, pause.id)

    def _is_paused(self, service: str) -> bool:
        pause = self._paused.get(service)
        return pause is not None and self._clock() < pause.expires_at

    def of(self, exchange: HttpExchange) -> PauseTally | None:
        """Return the pause that applies to a request with a pool, if there is one."""
        for service, tally in self.tallies.items():
            if self._is_paused(service) and service in self._meter.possible_services(exchange):
                return tally
        return None

    def report(self, exchanges: Sequence[HttpExchange]) -> None:
        """Send control the counts. `exchanges` are the clients' current requests with a pool."""
        pending = [each for each in exchanges if each.request.phase in BEFORE_RESPONSE]
        for service, tally in tuple(self.tallies.items()):
            own = [each for each in pending if service in self._meter.possible_services(each)]
            is_paused = self._is_paused(service)
            for exchange in own:
                if is_paused:
                    exchange.met_pause(tally)
                wait = exchange.placement.history.wait
                if wait and exchange.placement.is_parked and exchange.pause is tally:
                    tally.add_wait(self._clock() - wait.began)

            in_flight = Counter(_path(each) for each in own if _is_in_flight(each))
            counts = PauseCounts(
                in_flight=in_flight.total(),
                waited=tally.waited,
                unanswered=sum(each.pause is tally and not _is_stream(each) for each in own),
                failed=tally.failed,
                longest_wait_s=tally.longest_wait_s,
                paths=tuple(path for path, _ in in_flight.most_common(PATHS_MAX)),
            )
            self._send(service, tally.id, counts)
            if not is_paused and not counts.unanswered:
                del self.tallies[service]


def _path(exchange: HttpExchange) -> str:
    """Return the start of a request's target, without the query, which may contain secrets."""
    return exchange.target[:PATH_BYTES_MAX].partition(b"?")[0].decode("ascii", "replace") or "/"


def _is_in_flight(exchange: HttpExchange) -> bool:
    """Whether a pause must wait for this request. If it was forwarded, the other region tells."""
    return not (exchange.placement.is_parked or exchange.placement.region or _is_stream(exchange))


def _is_stream(exchange: HttpExchange) -> bool:
    """Whether a request may have no response for as long as it likes."""
    is_grpc_stream = exchange.connection.is_grpc_stream and bool(exchange.request.body_left)
    return is_grpc_stream or (exchange.method == b"GET" and exchange.wants_event_stream)
