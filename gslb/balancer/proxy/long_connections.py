"""Decides when long connections leave a region, and ends them (rules 27, 34 and 39).

An ordinary request ends by itself, and its client's next one goes to the right region. A long
connection would stay for days. So it has to leave when its region loses the lead or the service,
or is held, and when its session has to leave a drain, which after `force down` is at once.

- A WebSocket is asked to reconnect, and any other tunnel is closed (tunnel.py).
- A gRPC call or an event stream gets FINISH_S, and is then cut off. Nothing in a call says whether
  it is a stream. But one that has sent its whole request, and has no response yet, is most likely a
  slow unary call, whose retry would write twice. Its time begins with the response, or after
  RESPONSE_WAIT_S.
- Many servers send the head of a stream with its first message, which a former primary never has. So
  on a route for streams, a call without a response is taken for one, and gets only FINISH_S.
- All other requests finish. So does an event stream that answers a POST, such as a generated text:
  its client can't resume it, and would have to repeat a write.

The state of a server is no reason to leave, except with `close_on_down`. Before a worker stops, only
WebSockets are asked to leave.

In a drain, the session share falls from 1 to 0, and a connection's turn comes when the share reaches
its session's unit. But a request that begins after its turn had nowhere else to go, and must stay. So
`_drain_steps` notes the worker's last request number at each share. With {0.8: 100, 0.5: 140}, the
turn of the unit 0.9 came after request 100, and that of 0.6 after request 140. So request 120 stays
with 0.9, and leaves with 0.6. The turn of 0.3 hasn't come yet. If the share rises again, the steps
below it are forgotten.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from gslb.balancer.proxy.connection import Connection
from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.proxy.handler import SharedComponents
from gslb.balancer.proxy.phases import STREAMING, WAITING
from gslb.balancer.proxy.streams import is_event_stream
from gslb.balancer.proxy.tunnel import TunnelDrain
from gslb.http import grpc
from gslb.http.listeners.http_server import BUSY, TUNNEL
from gslb.http.sweeper import Sweep, surviving

FINISH_S = 10.0
RESPONSE_WAIT_S = 300.0  # the default of `timeouts.first_byte`


@dataclass(slots=True)
class _Leaving:
    """A request that has had to leave since `since`. Its FINISH_S count from `finishes_from`."""

    connection: Connection
    since: float
    finishes_from: float


class LongConnections:
    """Applies the rule to the connections of one worker."""

    def __init__(self, shared: SharedComponents) -> None:
        self._runtime = shared.runtime
        self._failover = shared.failover
        self._primary_gate = shared.primary_gate
        self.tunnels = TunnelDrain()
        # For each session share of the current drain, the number of the last request before it.
        self._drain_steps: dict[float, int] = {}
        self._leaving: dict[HttpExchange, _Leaving] = {}

    def follow_drain(self) -> None:
        """Note the session share of a new Status. It rises if a drain is extended or cancelled."""
        share = self._failover.session_share if self._failover.draining else 1.0
        steps = {share: self._runtime.number} | self._drain_steps
        self._drain_steps = {step: last for step, last in steps.items() if share <= step < 1.0}

    # The rule

    def _must_leave(self, connection: Connection) -> bool:
        """Whether a server has a tunnel or a request that, if it is long, must not stay."""
        return _is_at_server(connection) and (
            self._is_at_standby(connection.handler.exchange) or self._is_drained(connection)
        )

    def _is_at_standby(self, exchange: HttpExchange) -> bool:
        is_held = not exchange.placement.region and self._failover.must_leave(exchange)
        return is_held or self._primary_gate.is_at_standby(exchange)

    def _is_drained(self, connection: Connection) -> bool:
        """Whether the turn of its session has come, so that both go to the same region."""
        if not self._drain_steps:
            return False
        # Other tunnels can't be asked to reconnect, so they stay as long as the last session.
        leaves_last = connection.phase == TUNNEL and not connection.tunnel.is_websocket
        unit = 0.0 if leaves_last else connection.handler.session_unit()
        numbers_since_turn = [last for share, last in self._drain_steps.items() if share <= unit]
        if not numbers_since_turn or not self._failover.has_other:
            return False
        # One that began after its turn has nowhere else to go, and would only come back, unless we
        # have kept its client here.
        began_before_turn = connection.request.number <= min(numbers_since_turn)
        return began_before_turn or self._failover.began_in_goaway_delay(connection)

    # Its events

    def leave_standbys(self, connections: Iterable[Connection]) -> None:
        """Take connections and requests from a region that is held, or no longer leads."""
        for connection in connections:
            with connection.contained():
                if connection.phase == BUSY and self._is_at_standby(connection.handler.exchange):
                    connection.handler.leave_standby()
                if self._must_leave(connection):
                    self._begin_leaving(connection)

    def drain(self, connections: Collection[Connection], interval_s: float, now: float) -> Sweep:
        """Find those whose turn has come in a drain, or before the worker stops."""
        websockets = []
        for connection in surviving(connections):
            # Nothing new reaches a standby, so `leave_standbys` has found all of those.
            if self._drain_steps and _is_at_server(connection) and self._is_drained(connection):
                self._begin_leaving(connection)
            elif _has_open_tunnel(connection) and connection.tunnel.is_websocket:
                websockets.append(connection)
            yield

        for connection in websockets[
            : self.tunnels.due_before_stop(len(websockets), interval_s, now)
        ]:
            if _has_open_tunnel(connection):
                self.tunnels.begin_close(connection.tunnel, now)
            yield

    def _begin_leaving(self, connection: Connection) -> None:
        now = self._runtime.clock()
        if connection.phase == BUSY:
            self._leaving.setdefault(connection.handler.exchange, _Leaving(connection, now, now))
        elif _has_open_tunnel(connection):
            self._end_goaway_delay(connection)
            self.tunnels.begin_close(connection.tunnel, now)

    def _end_goaway_delay(self, connection: Connection) -> None:
        """A browser would open the stream again on the same HTTP/2 connection, and stay for good."""
        if self._failover.draining:
            connection.socket.go_away()

    def end_unfinished(self, now: float) -> Sweep:
        """End those whose time is over, unless their reason to leave has gone meanwhile."""
        self.tunnels.close_late(now)
        for exchange in surviving(self._leaving):
            leaving = self._leaving[exchange]
            connection = leaving.connection
            is_open = connection.phase in (BUSY, TUNNEL) and connection.handler.exchange is exchange
            if is_open and _may_be_slow_call(connection):
                leaving.finishes_from = min(now, leaving.since + RESPONSE_WAIT_S)
            if not is_open:
                del self._leaving[exchange]
            elif now >= leaving.finishes_from + FINISH_S:
                del self._leaving[exchange]
                with connection.contained():
                    if self._must_leave(connection):
                        self._end_if_long(connection)
            yield

    def _end_if_long(self, connection: Connection) -> None:
        exchange = connection.handler.exchange
        is_call = _is_call(exchange)
        if connection.phase == BUSY and (is_call or _is_subscription(exchange)):
            self._end_goaway_delay(connection)
            connection.handler.end_stream(is_grpc_call=is_call)
        elif connection.phase == TUNNEL or connection.request.phase == WAITING:
            self._begin_leaving(connection)  # only its response tells what it is


def _is_at_server(connection: Connection) -> bool:
    """Whether it has a client's request or tunnel that a server is still working on."""
    if connection.phase not in (BUSY, TUNNEL):
        return False
    request, exchange = connection.request, connection.handler.exchange
    return request.phase in (WAITING, STREAMING) and not (
        exchange.pool is None or request.is_check or exchange.is_past_server
    )


def _is_call(exchange: HttpExchange) -> bool:
    return grpc.is_type(exchange.header(b"content-type") or b"")


def _may_be_slow_call(connection: Connection) -> bool:
    request, exchange = connection.request, connection.handler.exchange
    is_waiting = request.phase == WAITING and not request.body_left
    return is_waiting and _is_call(exchange) and not exchange.route.config.is_for_streams


def _has_open_tunnel(connection: Connection) -> bool:
    return connection.phase == TUNNEL and not connection.tunnel.is_leaving


def _is_subscription(exchange: HttpExchange) -> bool:
    """Whether it is a GET for an event stream. Many servers send the head with the first event."""
    head = exchange.response_head
    has_events = exchange.wants_event_stream if head is None else bool(is_event_stream(head))
    return has_events and exchange.method == b"GET"
