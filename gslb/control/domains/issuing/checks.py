"""Checks whether the CA would issue a domain's certificate, since it limits failed validations."""

import asyncio
from collections.abc import Collection

from gslb.common.resolver.client import NoReply, lookup
from gslb.config.compile.certificate_names import delegated_name
from gslb.config.compile.plan import all_edges
from gslb.config.compile.witness_zones import edge_addresses
from gslb.config.files.zone_names import zone_of
from gslb.control.certificates.acme.challenges import DnsChallenges
from gslb.control.certificates.acme.models import OrderError
from gslb.control.domains.issuing import caa
from gslb.control.domains.issuing.destination import (
    DomainVerdict,
    address_obstacle,
    answered_addresses,
    service_reached,
)
from gslb.control.domains.issuing.lookups import CustomerLookups
from gslb.control.domains.models import Domain
from gslb.control.plans.component import Plans
from gslb.model import Plan, host_of
from gslb.runtime.publisher import Publisher

CHECK_MAX_S = 20.0
_BROKEN_DNS = "can't be looked up: check its name servers, its DNSSEC, and that CNAMEs form no loop"


class DomainChecks:
    """Looks up what the CA would look up.

    Attributes:
        identities: The CA's names in CAA records. While they are unknown, those aren't checked.
    """

    def __init__(self, plans: Plans, publisher: Publisher, challenges: DnsChallenges) -> None:
        self._plans = plans
        self._publisher = publisher
        self._challenges = challenges
        self.identities: Collection[str] = ()
        self._front_doors: set[str] = set()

    def configure(self) -> None:
        config = self._plans.config
        self._front_doors = set()
        if any(edge.frontdoor.listen for edge in all_edges(config)):
            self._front_doors.update(*edge_addresses(config).values())

    async def check(self, domain: Domain) -> DomainVerdict:
        """Check where a domain leads, and its CAA records.

        Raises:
            OrderError: Our resolvers can't look up our own name either, so it isn't the customer.
        """
        resolvers = self._challenges.resolvers()
        lookups = CustomerLookups(resolvers)
        plan = self._plans.plan
        target = host_of(domain.service)
        subject = "its DNS records"
        try:
            async with asyncio.timeout(CHECK_MAX_S):
                await lookups.find_server(domain.name)
                verdict = await self._follow(domain, target, lookups, plan)
                if verdict.obstacle or not self.identities:
                    return verdict
                subject = "its CAA records"
                owner, records = await lookups.closest_caa(domain.name)
        except NoReply, TimeoutError:
            try:
                await lookup(resolvers, target, "A")
            except NoReply as error:
                raise OrderError(f"the resolvers can't look up {target} ({error})") from None
            return DomainVerdict(f"{subject} {_BROKEN_DNS}", is_slow=True)
        if caa.allows(records, self.identities):
            return verdict
        remedy = f'add the record CAA 0 issue "{next(iter(self.identities))}"'
        return DomainVerdict(f"the CAA records of {owner} forbid its certificate: {remedy}")

    async def _follow(
        self, domain: Domain, target: str, lookups: CustomerLookups, plan: Plan
    ) -> DomainVerdict:
        reply = await lookups.ask(domain.name, "A")
        if reached := service_reached(reply.aliases, plan):
            # Its DNS challenge doesn't count either: our record for that is the same for both.
            elsewhere = f"its CNAME leads to another service: change it to {target}"
            return DomainVerdict("" if reached == domain.service else elsewhere)

        addresses = reply.addresses + (await lookups.ask(domain.name, "AAAA")).addresses
        own = answered_addresses(plan.services[domain.service], self._publisher.status)
        front_doors = set(self._front_doors)
        if addresses and front_doors and zone_of(target, plan.zones) is None:
            # The operator has pointed it to the front doors, perhaps at an anycast address.
            for kind in ("A", "AAAA"):
                front_doors.update(
                    (await lookup(self._challenges.resolvers(), target, kind)).addresses
                )
        obstacle = address_obstacle(reply.aliases, addresses, own | front_doors, target)
        if not obstacle:
            return DomainVerdict(at_front_door=not front_doors.isdisjoint(addresses))

        entry = delegated_name(domain.name, domain.service, plan)
        if await lookups.is_alias_of(entry.queried, entry.record):
            return DomainVerdict(by_http=False)
        return DomainVerdict(obstacle)
