"""Automatic certificates in reports, in state files and in the admin API."""

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import blake2b
from typing import Annotated, NamedTuple

from annotated_types import MaxLen, MinLen
from pydantic import Strict, StrictBool

from gslb.common.report_fields import Count, Entries, Name, ReportField, Row, declare_field
from gslb.errors import GslbError
from gslb.health.overrides.kinds import TEXT_MAX
from gslb.http.tls.material import CertificateInfo
from gslb.model.keys import StrictModel, doc
from gslb.model.listeners import AUTOMATIC_NAMES_MAX
from gslb.model.regions import MEMBERS_MAX
from gslb.model.types import HOST_NAME_MAX

CHAIN_MAX_CHARACTERS = 10_000  # in PEM; a usual chain has 4,000
# Base64 for URLs, with at least 128 bits (RFC 8555 §8.3). Let's Encrypt sends 43 characters.
TOKEN_PATTERN = r"[A-Za-z0-9_-]{22,128}"  # noqa: S105 - it is no password

Digest = Annotated[str, Strict(), MaxLen(16)]
Encoded = Annotated[str, Strict(), MaxLen(512)]


@lru_cache(4 * AUTOMATIC_NAMES_MAX)
def digest_of(text: str) -> str:
    """Return the eight characters that stand for a name or for settings in reports."""
    return base64.b64encode(blake2b(text.encode(), digest_size=6).digest()).decode()


class OrderError(GslbError):
    """A certificate can't be obtained now.

    Attributes:
        retry_after_s: How long the CA has asked us to wait; 0 if it hasn't.
        affects_all: Whether other names would fail, too, as when the CA is down.
        is_temporary: Whether the same request may succeed later.
        kind: The type of the CA's error (RFC 8555 §6.7), such as "rateLimited", "caa", "dns",
            "connection" or "unauthorized"; "" if it has sent none.
    """

    def __init__(
        self,
        text: str,
        retry_after_s: float = 0.0,
        *,
        affects_all: bool = False,
        is_temporary: bool = False,
        kind: str = "",
    ) -> None:
        super().__init__(text)
        self.retry_after_s = retry_after_s
        self.affects_all = affects_all
        self.is_temporary = is_temporary
        self.kind = kind


class AccountRefused(OrderError):
    """This edge gets no account at the CA, which an operator must probably repair."""


class OrderProgress(NamedTuple):
    """The state of an order that hasn't failed.

    Attributes:
        chain: The certificates in PEM; "" if they aren't issued yet.
        retry_after_s: When the CA expects news; 0 if it doesn't say.
        error: Why the last validation of its challenge has failed; "" if none has.
    """

    chain: str = ""
    retry_after_s: float = 0.0
    error: str = ""


class RenewalWindow(NamedTuple):
    """When the CA wants a certificate renewed, in Unix time, and when to ask again (RFC 9773)."""

    start: float
    end: float
    retry_after_s: float


# Certificates


@dataclass(frozen=True, slots=True)
class CertificateChain:
    """The public part of a certificate.

    Attributes:
        version: Of two certificates for a name, that with the greater version is newer.
        source: The digest of the directory and the profile with which it was ordered.
        chain: The certificates in PEM. `check_chain` limits those that don't come from files.
    """

    name: Name
    version: Count
    source: Digest
    chain: Annotated[str, Strict()]


@dataclass(frozen=True, slots=True)
class HeldCertificate:
    """A certificate that a node has checked, with its private key in PEM."""

    public: CertificateChain
    key: str = field(repr=False)
    info: CertificateInfo

    @property
    def version(self) -> int:
        return self.public.version


@dataclass(frozen=True, slots=True)
class SavedCertificates:
    """The state file `certificates`.

    Attributes:
        newest: The newest certificate of each name.
        replaced: Older ones that are still in use, including those from files.
        files: The fields of each KeyPair of the listeners, by address. A listener may have
            `certificates: auto` at the next start.
    """

    newest: Sequence[HeldCertificate] = ()
    replaced: Sequence[HeldCertificate] = ()
    files: Mapping[str, Sequence[tuple[str, ...]]] = field(default_factory=dict)


# Reports


@dataclass(frozen=True, slots=True)
class Inventory:
    """The certificates that a node has. Whoever has a newer one sends it.

    Attributes:
        public_key: The node's X25519 key, for which private keys are encrypted.
        versions: The newest version by the digest of a name; 0 for none. An edge lists all names.
            A region node lists only those that it is waiting for.
        leaked: The names and versions that an edge is about to revoke.
    """

    public_key: Encoded
    versions: Annotated[Mapping[Digest, Count], Entries(AUTOMATIC_NAMES_MAX)]
    leaked: Annotated[tuple[tuple[Digest, Count], ...], Entries(AUTOMATIC_NAMES_MAX)] = ()


@dataclass(frozen=True, slots=True)
class KeyDelivery:
    """A certificate for other nodes, with its private key encrypted for each of them."""

    public: CertificateChain
    keys: Annotated[Mapping[Name, Encoded], Entries(MEMBERS_MAX)]


class OrderAttempt(NamedTuple):
    """The last order for a name. Of two such records, the greater one is newer.

    Attributes:
        version: The version of the certificate that it was to replace; 0 for none.
        failures: The number of failed orders in a row. An order counts as failed from its start, so
            that a crash leaves a record.
        at_s: The Unix time of its start or its end.
        wait_s: How long no edge may order the name after that.
    """

    version: Count = 0
    failures: Count = 0
    at_s: Count = 0
    wait_s: Count = 0


@dataclass(frozen=True, slots=True)
class IssuerReport:
    """What edges tell each other about their orders.

    Attributes:
        settings: The digest of the section `acme`, to which the attempts belong.
        attempts: By the digest of a name.
        is_busy: Whether it is ordering a certificate.
        is_stuck: Whether it can't order what is due, so that the next edge should try.
    """

    settings: Digest
    attempts: Annotated[Mapping[Digest, Row[OrderAttempt]], Entries(AUTOMATIC_NAMES_MAX)]
    is_busy: StrictBool
    is_stuck: StrictBool


INVENTORY: ReportField[Inventory | None] = declare_field(
    "certificates", Inventory, default=None, from_any_region=True
)
# Region nodes return certificates to an edge that has lost its disk.
DELIVERIES: ReportField[tuple[KeyDelivery, ...]] = declare_field(
    "certificate_deliveries",
    Annotated[tuple[KeyDelivery, ...], Entries(AUTOMATIC_NAMES_MAX)],
    default=(),
    from_any_region=True,
    readers="on_demand",
)
ISSUER: ReportField[IssuerReport | None] = declare_field(
    "certificate_orders", IssuerReport, default=None, from_any_region=False, readers="edges"
)


@dataclass(frozen=True, slots=True)
class Leak:
    """A certificate whose key has leaked, according to an operator."""

    certificate: HeldCertificate
    author: str
    is_revoked: bool = False


@dataclass(frozen=True, slots=True)
class SavedOrders:
    """The state file `acme` of an edge.

    Attributes:
        account_key: The private key of its account at the CA, in PEM.
        settings: See IssuerReport.
        attempts: By name.
        withdrawn: The versions that an operator wants replaced, by name.
        leaks: Those that are not yet both replaced and revoked.
    """

    account_key: str = field(default="", repr=False)
    settings: str = ""
    attempts: Mapping[str, Row[OrderAttempt]] = field(default_factory=dict)
    withdrawn: Mapping[str, int] = field(default_factory=dict)
    leaks: Sequence[Leak] = ()


# The admin API


@dataclass(frozen=True, slots=True, kw_only=True)
class AutomaticCertificate:
    """The certificate of one name."""

    name: Annotated[str, doc("the host name or the wildcard")]
    version: Annotated[int, doc("the same on all nodes that use this certificate; 0 for none")] = 0
    expires_in_s: Annotated[
        int | None, doc("negative if it has expired; null if there is no certificate yet")
    ] = None
    is_overdue: Annotated[bool, doc("whether less than a fifth of its lifetime is left")] = False
    has_successor: Annotated[bool, doc("whether a newer one waits for its turn")] = False


@dataclass(frozen=True, slots=True)
class AutomaticCertificatesStatus:
    """The automatic certificates of a node."""

    automatic_certificates: Sequence[AutomaticCertificate] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingOrder:
    """A name whose certificate is missing or due for renewal."""

    name: Annotated[str, doc("the host name or the wildcard")]
    error: Annotated[str, doc("why it wasn't obtained; empty if nothing has failed")] = ""
    retry_in_s: Annotated[int, doc("the time until the next attempt")] = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class LeakedCertificate:
    """A certificate whose key has leaked, until it is both replaced and revoked."""

    name: Annotated[str, doc("the host name or the wildcard")]
    version: Annotated[int, doc("as in `automatic_certificates`")]
    is_revoked: Annotated[bool, doc("whether the CA has revoked it")] = False
    error: Annotated[str, doc("why the CA hasn't; empty if nothing has failed")] = ""


@dataclass(frozen=True, slots=True)
class IssuerStatus:
    """The orders of an edge."""

    certificate_orders: Sequence[PendingOrder] = ()
    leaked_certificates: Sequence[LeakedCertificate] = ()
    acme_account_error: Annotated[
        str, doc("why the CA refuses this edge an account; empty if it doesn't")
    ] = ""


class RenewalRequest(StrictModel):
    """A request to replace a certificate and its key now."""

    name: Annotated[str, MinLen(1), MaxLen(HOST_NAME_MAX + 2), doc("the host name or the wildcard")]
    revoke: Annotated[bool, doc("whether its key has leaked: it is revoked once replaced")] = False
    author: Annotated[
        str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't identify one")
    ] = "anonymous"


@dataclass(frozen=True, slots=True)
class RenewalResponse:
    """The result of such a request. The new certificate is ordered in the background."""

    name: Annotated[str, doc("the host name or the wildcard")]
    will_revoke: Annotated[bool, doc("whether the current certificate is revoked after that")]


class DeactivationRequest(StrictModel):
    """A request to deactivate the ACME account of a compromised edge."""

    node_key: Annotated[str, MinLen(1), MaxLen(64), doc("the `secrets.node` of that edge")]
    author: Annotated[
        str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't identify one")
    ] = "anonymous"


@dataclass(frozen=True, slots=True)
class DeactivationResponse:
    """The result of such a request."""

    had_account: Annotated[bool, doc("false if the CA knows no account with that edge's key")]
