"""What each node stores of a customer's domain."""

from dataclasses import dataclass

DOMAINS_MAX = 20_000  # in a cluster


@dataclass(frozen=True, slots=True)
class CertificateSummary:
    """What a node keeps in memory of a certificate. The chain and the key are on disk.

    Attributes:
        version: As in CertificateChain, like `source`.
        not_before: In Unix time, like `expires`.
    """

    version: int
    source: str
    not_before: float
    expires: float


@dataclass(frozen=True, slots=True)
class Domain:
    """A domain of a service.

    Attributes:
        name: In lower-case ASCII, without a final dot.
        added_at_s: In Unix time.
        certificate: None until it has one, and at a node that gets no keys for this service.
    """

    name: str
    service: str
    added_at_s: int
    certificate: CertificateSummary | None = None
