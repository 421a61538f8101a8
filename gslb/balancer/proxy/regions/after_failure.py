"""Decides where a request goes on after it has failed, here or in another region.

The RequestHandler carries that out. ../placement.py has the states of a request.
"""

from enum import Enum, auto

from gslb.balancer.proxy.exchange import (
    Forward,
    HttpExchange,
    RegionRedirect,
)
from gslb.balancer.proxy.placement import (
    AT_SESSION,
    FAILED_OVER,
    FAILING_OPEN,
    MAY_TURN_BACK,
    MOVED,
)
from gslb.balancer.proxy.regions.destinations import ForServers
from gslb.balancer.proxy.regions.region_failover import UNSENT, RegionFailover, may_be_sent_again
from gslb.balancer.proxy.regions.region_retry import OVERLOAD_ERRORS, RegionRetries


class WayBack(Enum):
    """How this region serves a request after all, because the other one has failed."""

    START_AGAIN = auto()  # it could have been served here, and takes the steps of its route again
    STAND_IN = auto()  # a local server takes it, but its session stays in the other region
    FAIL_OPEN = auto()  # neither region has a healthy server, so one that fails its check takes it


def next_place(
    exchange: HttpExchange, reason: str, failover: RegionFailover, retries: RegionRetries
) -> Forward | RegionRedirect | WayBack | None:
    """Return where a request goes after the error `reason`; None if its client gets that error."""
    request = exchange.request
    state = exchange.placement.state
    if state is FAILING_OPEN:
        return None
    if state in MAY_TURN_BACK and may_be_sent_again(reason, request):
        return WayBack.START_AGAIN
    if reason in OVERLOAD_ERRORS:
        return retries.divert(exchange)
    if failover.applies(reason, request):
        # The session moves only if its server is down.
        stays = reason != "no_healthy_server" or exchange.session.spill
        return failover.leave(exchange, ForServers(), keeps_session=stays)

    if state not in (AT_SESSION, FAILED_OVER):
        return None
    if failover.must_leave(exchange):
        return None  # this region has failed meanwhile, and its data may be stale
    if state is AT_SESSION:
        may_repeat = request.repeatable and reason == "upstream_closed"
        return WayBack.STAND_IN if reason in UNSENT or may_repeat else None
    return WayBack.FAIL_OPEN if reason in UNSENT and _may_fail_open(exchange, failover) else None


def _may_fail_open(exchange: HttpExchange, failover: RegionFailover) -> bool:
    if not exchange.pool.state.hides_servers or not failover.is_last_resort(exchange):
        return False
    # It may have left before its login step, or because no login was possible.
    lacks_login = exchange.route.has_login_step and not exchange.has_passed_login
    return not lacks_login


def can_leave_region(exchange: HttpExchange, failover: RegionFailover) -> bool:
    """Whether `next_place` could find a place if no server here accepts a connection."""
    state = exchange.placement.state

    # If the other region is unreachable, these requests can still be served here.
    if state in (AT_SESSION, MOVED):
        return True
    if state is FAILING_OPEN or not failover.may_leave(exchange):
        return False
    if failover.service_to_hold(exchange) is not None:
        return False
    return failover.has_reachable_other and failover.applies("connect_timeout", exchange.request)


def may_hand_back(exchange: HttpExchange, reason: str, failover: RegionFailover) -> bool:
    """Whether the node that has forwarded a failed request may be able to serve it elsewhere."""
    if exchange.hop is None:
        return False
    if reason == "not_leader":
        return True
    if not may_be_sent_again(reason, exchange.request):
        return False
    # Only the leader may serve the request, so further tries would only add to its load.
    return failover.leader_service(exchange) is None
