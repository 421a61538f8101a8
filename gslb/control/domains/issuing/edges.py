"""What edges tell each other about the orders of domains, and which of them acts."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

from pydantic import StrictBool

from gslb.common.report_fields import Count, Entries, Name, ReportField, declare_field
from gslb.control.certificates.acme.models import Digest
from gslb.control.cluster.members import ranked
from gslb.control.domains.issuing.allowance import OrderLedger

ORDERS_MAX = 32  # at the same time
REPEATED_MAX = 200


@dataclass(frozen=True, slots=True)
class DomainOrdersReport:
    """The report of an edge in a cluster that takes domains.

    Attributes:
        is_stuck: Whether it can't check or order, so that the next edge should try.
        ordering: The digests of the names that it is ordering. It finishes those after a handover.
        repeated: The domains that were just added again at this edge, each with the time in ms.
    """

    ledger: OrderLedger
    is_stuck: StrictBool
    ordering: Annotated[tuple[Digest, ...], Entries(ORDERS_MAX)]
    repeated: Annotated[Mapping[Name, Count], Entries(REPEATED_MAX)]


DOMAIN_ORDERS: ReportField[DomainOrdersReport | None] = declare_field(
    "domain_orders", DomainOrdersReport, default=None, from_any_region=False, readers="edges"
)


def acting_edge(is_stuck: Mapping[str, bool]) -> str:
    """Return the edge that acts for all domains: the first by name that isn't stuck, if any.

    One edge is enough, and the CA exempts a renewal from all limits only for the same account.
    """
    return ranked(is_stuck, is_stuck.__getitem__)[0]
