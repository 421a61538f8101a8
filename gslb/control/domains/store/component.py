"""The domains as the other components see them."""

from collections.abc import Collection, Mapping
from dataclasses import replace

from gslb.common.signals import Signal
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.cluster.members import Members
from gslb.control.domains.admission import DomainAdmission
from gslb.control.domains.issuing.progress import DomainProgress
from gslb.control.domains.models import CertificateSummary, Domain
from gslb.control.plans.component import Plans
from gslb.model import Plan
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


class DomainStore(Component):
    """This node's copy of the domains. Only edges change it, and all nodes read it.

    Attributes:
        domains: All domains by name, including those that conflict with the configuration.
        admission: That of the current configuration.
        changed: Sent with the names that were added or removed, or have a new certificate.
    """

    def __init__(self, context: NodeContext, plans: Plans, members: Members) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self.domains: dict[str, Domain] = {}
        self.admission: DomainAdmission
        self.changed: Signal[[Collection[str]]] = Signal()
        self._certificates: dict[str, HeldCertificate] = {}
        self._progress: dict[str, DomainProgress] = {}

    def configure(self, plan: Plan) -> None:
        self.admission = DomainAdmission(self._plans.config, plan)

    def is_current(self, now: float) -> bool:
        """Return whether this node has all changes of the edges that it hears."""
        return self._members.knows_enough(now)

    async def add(self, name: str, service: str) -> Domain:
        """Add a domain, unless the service has it already. Raises ChangeRefused."""
        self.domains.setdefault(name, Domain(name, service, int(self._context.unix_s())))
        self.changed.send([name])
        return self.domains[name]

    async def remove(self, name: str, service: str) -> bool:
        """Remove a domain and its key. Return whether the service had it. Raises ChangeRefused."""
        if name not in self.domains or self.domains[name].service != service:
            return False
        del self.domains[name]
        self.changed.send([name])
        return True

    async def certificates(self, names: Collection[str]) -> Mapping[str, HeldCertificate]:
        """Read the certificates of those domains that have one."""
        return {name: self._certificates[name] for name in names if name in self._certificates}

    async def put_certificate(self, held: HeldCertificate) -> None:
        """Store a checked certificate, unless its domain was removed in the meantime."""
        name, info = held.public.name, held.info
        if name in self.domains:
            summary = CertificateSummary(
                held.version, held.public.source, info.not_before, info.expires
            )
            self._certificates[name] = held
            self.domains[name] = replace(self.domains[name], certificate=summary)
            self.changed.send([name])

    def progress(self, name: str) -> DomainProgress:
        """Return what any edge has last found out about a domain since it was added."""
        return self._progress.get(name, DomainProgress())

    async def put_progress(self, name: str, progress: DomainProgress) -> None:
        """Store it, and pass it to the other edges. An unchanged one costs nothing."""
        self._progress[name] = progress
