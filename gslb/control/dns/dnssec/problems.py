"""Zones that can't be signed."""

from gslb.control.dns.dnssec.validity import DAY_S
from gslb.model.problems import Problem, Subject

# With less time left, a signer that keeps failing is a page even if no record has changed.
EXPIRY_PAGE_S = 14 * DAY_S


def signing_problem(
    zone: str, error: str, left_s: float | None, *, has_unsigned_changes: bool
) -> Problem | None:
    """Report a zone whose signer fails, or that has no valid signatures.

    Args:
        zone: Its name.
        error: Why the signer has failed, or "".
        left_s: The time until its first signature expires; None if it has none.
        has_unsigned_changes: Whether new records or addresses wait for the signer.
    """
    subject = Subject(zone=zone)
    if left_s is None or left_s <= 0:
        state = f"{zone} has no signatures"
        if left_s is not None:
            state = f"The signatures of {zone} have expired"
        reason = error or "the signer is still working"
        headline = f"{state} at {{nodes}}, so resolvers get SERVFAIL there"
        return Problem("dnssec_failed", subject, headline, (reason,), "page" if error else None)
    if not error:
        return None

    effect = f"its signatures stay valid for {left_s / DAY_S:.0f} days"
    if has_unsigned_changes:
        effect += ", and changes to it are not served"
    headline = f"{zone} can't be signed at {{nodes}}"
    is_urgent = has_unsigned_changes or left_s < EXPIRY_PAGE_S
    return Problem(
        "dnssec_failed", subject, headline, (effect, error), "page" if is_urgent else None
    )
