"""Decides when a certificate is renewed, when an order is repeated, and when a node switches.

`now` is Unix time in this module.
"""

from hashlib import sha256

from gslb.control.certificates.acme.models import (
    HeldCertificate,
    OrderAttempt,
    OrderError,
    RenewalWindow,
)
from gslb.control.certificates.problems import DAY_S, SHORT_LIFETIME_S
from gslb.http.tls.material import CertificateInfo

MINUTE_S = 60
HOUR_S = 3600
# A certificate that begins later than this is refused: its dates would postpone the next renewal.
POSTDATED_MAX_S = DAY_S
# The pauses after failed orders. Let's Encrypt allows five failed validations of a name in an hour.
ORDER_PAUSES_S = (MINUTE_S, 4 * MINUTE_S, 16 * MINUTE_S, HOUR_S, 3 * HOUR_S, 6 * HOUR_S)
# The pauses after failures that cost nothing at the CA: it is down, or the delegation is missing.
CHECK_PAUSES_S = (5, 10, 20, 40, 80, 160, 300)
# The pauses after the CA has refused an account.
ACCOUNT_PAUSES_S = (MINUTE_S, 4 * MINUTE_S, 16 * MINUTE_S, HOUR_S)
RETRY_AFTER_MAX_S = 7 * DAY_S  # the longest window of Let's Encrypt's limits
ACCOUNT_LIMIT_MAX_S = 3 * HOUR_S  # the window of its limit on the orders of an account
# The pause after a successful order, in case the CA wants each new certificate renewed at once.
SUCCESS_PAUSE_S = HOUR_S
# How often the CA is asked for the renewal window (RFC 9773 §4.3).
WINDOW_CHECK_S = 6 * HOUR_S
WINDOW_CHECK_MIN_S = MINUTE_S
WINDOW_CHECK_MAX_S = DAY_S
_TIE_BREAKERS = 1 << 16


def new_version(chain: str, info: CertificateInfo, previous: int) -> int:
    """Return the version of a new certificate, which is greater than `previous`.

    It follows the CA's clock, not that of an edge. Its lowest bits come from the certificate, so
    that all nodes choose the same one if two edges have ordered at the same time.
    """
    issued_s = max(int(info.not_before), previous // _TIE_BREAKERS + 1)
    return issued_s * _TIE_BREAKERS + int.from_bytes(sha256(chain.encode()).digest()[:2])


def renewal_time(certificate: HeldCertificate, window: RenewalWindow | None = None) -> float:
    """Return when to renew a certificate: in the CA's window, or else by its lifetime."""
    info = certificate.info
    return renewal_time_of(certificate.version, info.not_before, info.expires, window)


def renewal_time_of(
    version: int, not_before: float, expires: float, window: RenewalWindow | None
) -> float:
    """Return the `renewal_time` of a certificate that isn't in memory."""
    lifetime_s = expires - not_before
    if window is None:
        return not_before + lifetime_s * (1 / 2 if lifetime_s < SHORT_LIFETIME_S else 2 / 3)

    # The point in the window is random (RFC 9773 §4.2), but the same at every edge.
    share = version % _TIE_BREAKERS / _TIE_BREAKERS
    suggested = window.start + share * (window.end - window.start)
    # Whatever the CA suggests, operators need time to repair a renewal that fails.
    return min(suggested, expires - lifetime_s / 4)


def window_check_interval_s(window: RenewalWindow | None) -> float:
    """Return after which time to ask the CA for the window again."""
    interval_s = window.retry_after_s if window and window.retry_after_s else WINDOW_CHECK_S
    return min(max(interval_s, WINDOW_CHECK_MIN_S), WINDOW_CHECK_MAX_S)


# Back-off


def started(previous: OrderAttempt, version: int, now: float) -> OrderAttempt:
    """Return the record of an order that begins now, to replace the certificate `version`."""
    failures = previous.failures + 1 if previous.version == version else 1
    return OrderAttempt(version, failures, int(now), _pause_s(ORDER_PAUSES_S, failures))


def failed(attempt: OrderAttempt, retry_after_s: float, now: float) -> OrderAttempt:
    """Return the record of that order after it has failed."""
    wait_s = max(attempt.wait_s, int(min(retry_after_s, RETRY_AFTER_MAX_S)))
    return attempt._replace(at_s=int(now) + 1, wait_s=wait_s)


def succeeded(attempt: OrderAttempt, new: HeldCertificate, now: float) -> OrderAttempt:
    """Return the record of that order after it has brought a certificate.

    One that is already due counts as a failure, or a wrong clock would cause endless orders.
    """
    if now >= renewal_time(new):
        wait_s = max(attempt.wait_s, SUCCESS_PAUSE_S)
        return OrderAttempt(new.version, attempt.failures, int(now), wait_s)
    return OrderAttempt(new.version, 0, int(now), SUCCESS_PAUSE_S)


def is_plausible_attempt(attempt: OrderAttempt, version: int, now: float) -> bool:
    """Return whether to adopt another edge's record, at an edge that has the certificate `version`.

    The certificate of a later record may be lost with its edge, and a record from a clock that is
    far ahead would outrank all later ones.
    """
    return attempt.version <= version and attempt.at_s <= now + RETRY_AFTER_MAX_S


def remaining_pause_s(attempt: OrderAttempt, now: float) -> float:
    """Return how long the next order has to wait.

    A record from the far future was made with a wrong clock, and must not block renewals.
    """
    if abs(now - attempt.at_s) >= attempt.wait_s:
        return 0.0
    return attempt.at_s + attempt.wait_s - now


def check_pause_s(failures: int, retry_after_s: float = 0.0) -> float:
    """Return the pause after so many failures in a row that were not those of an order."""
    return max(_pause_s(CHECK_PAUSES_S, failures), min(retry_after_s, DAY_S))


def account_pause_s(failures: int, retry_after_s: float) -> float:
    """Return the pause after so many refusals of an account in a row."""
    return max(_pause_s(ACCOUNT_PAUSES_S, failures), min(retry_after_s, RETRY_AFTER_MAX_S))


def account_limit_s(error: OrderError) -> float:
    """Return how long an order's failure pauses the orders of all domains; 0 if it doesn't.

    ACME has one type of error for all limits, so only the CA's explanation tells them apart (here
    that of Boulder's ratelimits/limiter.go). Any other pauses only its name: if it is on the account
    after all, each domain learns that from one order.
    """
    if error.kind != "rateLimited" or error.affects_all or "too many new orders" not in str(error):
        return 0.0
    return min(error.retry_after_s or MINUTE_S, ACCOUNT_LIMIT_MAX_S)


def _pause_s(pauses_s: tuple[int, ...], failures: int) -> int:
    return pauses_s[min(failures, len(pauses_s)) - 1]


# Switching to a new certificate


def switch_delay_s(position: int, count: int, canary_s: float) -> float:
    """Return how long a node keeps its old certificate, so that no change reaches all at once.

    Args:
        position: Its index among the nodes that serve the name. The first one is the canary.
        count: The number of these nodes. The others follow one by one, within another `canary_s`.
        canary_s: The duration of a canary.
    """
    return 0.0 if position == 0 else canary_s * (1 + (position - 1) / count)


def may_switch(old: CertificateInfo, new: CertificateInfo, wait_s: float, now: float) -> bool:
    """Return whether a node replaces its certificate now. Its turn comes in `wait_s`."""
    if not new.not_before <= now < new.expires:
        return now >= old.expires and new.expires > old.expires
    return wait_s <= 0 or now + wait_s + MINUTE_S >= old.expires
