"""The endpoints that add, list and remove domains. admin/operators.py checks the permissions."""

import contextlib
import time
from collections.abc import Collection, Iterator

from aiohttp import web

from gslb.admin.handlers import IDENTITY, Operations, Reply
from gslb.admin.operators import (
    DOMAIN,
    DOMAINS,
    SERVICE_DOMAIN,
    SERVICE_DOMAINS,
    Identity,
    service_name,
)
from gslb.common.signals import Signal
from gslb.control.domains.admission import NO_SERVICE
from gslb.control.domains.events import Action, DomainEvents
from gslb.control.domains.models import DOMAINS_MAX, Domain
from gslb.control.domains.names import domain_name
from gslb.control.domains.pages import SortedDomains
from gslb.control.domains.progress import state_of
from gslb.control.domains.responses import (
    CONFLICT,
    DomainChangeQuery,
    DomainDetails,
    DomainPage,
    DomainPageQuery,
    DomainRecord,
    RemovedDomain,
)
from gslb.control.domains.store.component import DomainStore
from gslb.errors import ChangeRefused, UnknownName
from gslb.model import host_of
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.long_lists import in_turns

# What a token for some services learns about the use of a name by anything else.
IN_USE = "the name is in use for something else: only an operator can release it"


class DomainsApi(Component):
    """Serves the domains at an edge. A region node responds with 404.

    Attributes:
        repeated: Sent with a domain that is added again, which asks for a new check of its DNS.
    """

    def __init__(self, context: NodeContext, store: DomainStore) -> None:
        self._context = context
        self._store = store
        self.repeated: Signal[[str]] = Signal()
        self._events = DomainEvents()
        self._sorted: SortedDomains | None = None  # until the first list
        store.changed.connect(self._sort)

    async def stop(self) -> None:
        self._events.end_period()

    def add_routes(self, api: Operations) -> None:
        api.get(DOMAINS, "A page of all customers' domains; at an edge", self._list_all)
        api.get(DOMAIN, "A domain of any service; at an edge", self._find)
        api.get(SERVICE_DOMAINS, "A page of a service's domains; at an edge", self._list)
        api.get(SERVICE_DOMAIN, "A domain of a service; at an edge", self._get)
        text = "Add a domain (201), unless the service has it (200); at an edge"
        api.change("PUT", SERVICE_DOMAIN, text, self._add, self._preview_add)
        text = "Remove a domain and its certificate, if the service has it; at an edge"
        api.change("DELETE", SERVICE_DOMAIN, text, self._remove, self._preview_remove)

    def _require_edge(self) -> None:
        if self._context.role != "edge":
            raise ChangeRefused("only edges manage domains: send the request to an edge", 404)

    def _name(self, text: str) -> str:
        self._require_edge()
        return domain_name(text)

    def _stored(self, name: str, service: str) -> Domain | None:
        domain = self._store.domains.get(name)
        return domain if domain and domain.service == service else None

    def _details(self, domain: Domain, caller: Identity) -> DomainDetails:
        store, name = self._store, domain.name
        state: str = CONFLICT
        reason = self._conflict(name, domain.service, caller)
        if reason is None:
            state, reason = state_of(domain, store.progress(name), self._context.unix_s())
        alias = store.admission.challenge_alias(name, domain.service)
        return DomainDetails(
            name=name,
            service=domain.service,
            state=state,
            reason=reason,
            record=DomainRecord(name, "CNAME", host_of(domain.service)),
            challenge_record=DomainRecord(alias.queried, "CNAME", alias.record)
            if alias.cname
            else None,
            added_unix_s=domain.added_at_s,
            expires_unix_s=domain.certificate.expires if domain.certificate else None,
        )

    def _conflict(self, name: str, service: str, caller: Identity) -> str | None:
        admission = self._store.admission
        use = admission.use_of(name)
        if (domain := self._store.domains.get(name)) and domain.service != service:
            is_gone = admission.refusal(domain.service) == NO_SERVICE
            use = use or (
                f"the name is a domain of {'the former service ' * is_gone}{domain.service}. To "
                f"move it, first run `gslb domains remove {name}`, which deletes its certificate"
            )
        if use and caller.scope == "domains":
            use = IN_USE
        return admission.refusal(service) or use

    def _unknown(self, service: str, caller: Identity) -> ChangeRefused:
        known = caller.services or self._store.admission.config.services
        return ChangeRefused(str(UnknownName("service", service, known)), 404, "service")

    def _require_current(self) -> None:
        """Only an edge that has all changes can say that a name is missing or taken."""
        if not self._store.is_current(time.monotonic()):
            raise ChangeRefused("this edge may lack changes made at others: try again", 503)

    def _missing(self, text: str) -> ChangeRefused:
        self._require_current()
        return ChangeRefused(text, 404, "domain")

    # Reading

    def _get(self, request: web.Request, service: str, domain: str) -> DomainDetails:
        name, service = self._name(domain), service_name(service)
        if (found := self._stored(name, service)) is None:
            raise self._missing(f"{name} is not a domain of {service}")
        return self._details(found, request[IDENTITY])

    def _find(self, request: web.Request, domain: str) -> DomainDetails:
        name, caller = self._name(domain), request[IDENTITY]
        found = self._store.domains.get(name)
        if found is None or (caller.services and found.service not in caller.services):
            raise self._missing(f"there is no domain {name}")
        return self._details(found, caller)

    async def _list_all(self, request: web.Request, query: DomainPageQuery) -> DomainPage:
        caller = request[IDENTITY]
        return await self._page(query, caller.services or None, caller)

    async def _list(self, request: web.Request, service: str, query: DomainPageQuery) -> DomainPage:
        service, caller = service_name(service), request[IDENTITY]
        page = await self._page(query, [service], caller)
        # A service that was removed may still have domains.
        if self._store.admission.refusal(service) == NO_SERVICE and not (
            page.domains or query.after
        ):
            raise self._unknown(service, caller)
        return page

    async def _page(
        self, query: DomainPageQuery, services: Collection[str] | None, caller: Identity
    ) -> DomainPage:
        self._require_edge()
        store = self._store
        if self._sorted is None:
            self._sorted = SortedDomains(store.domains)
        names = self._sorted.after(query.after, query.limit + 1, services)
        domains = [store.domains[name] for name in names[: query.limit]]
        return DomainPage(
            is_current=store.is_current(time.monotonic()),
            domains=await in_turns(self._details(domain, caller) for domain in domains),
            next=domains[-1].name if len(names) > query.limit else None,
        )

    def _sort(self, names: Collection[str]) -> None:
        if self._sorted is not None:
            for name in names:
                self._sorted.update(name, self._store.domains.get(name))

    # Changes and their previews

    def _preview_add(self, request: web.Request, service: str, domain: str) -> DomainDetails:
        name, service, caller = self._name(domain), service_name(service), request[IDENTITY]
        if self._store.admission.refusal(service) == NO_SERVICE:
            raise self._unknown(service, caller)
        if stored := self._stored(name, service):
            return self._details(stored, caller)
        is_full = len(self._store.domains) >= DOMAINS_MAX
        if is_full or name in self._store.domains:
            self._require_current()
        if conflict := self._conflict(name, service, caller):
            raise ChangeRefused(f"{name} can't be added to {service}: {conflict}", 409)
        if is_full:
            raise ChangeRefused(f"{name} can't be added: the limit is {DOMAINS_MAX:,} domains", 409)
        return self._details(Domain(name, service, int(self._context.unix_s())), caller)

    async def _add(
        self, request: web.Request, service: str, domain: str, query: DomainChangeQuery
    ) -> Reply[DomainDetails]:
        wanted = self._preview_add(request, service, domain)
        is_new = wanted.name not in self._store.domains
        with self._recording(wanted.name, wanted.service, "added", query.author):
            added = await self._store.add(wanted.name, wanted.service)
        if not is_new:
            self.repeated.send(added.name)
        return Reply(self._details(added, request[IDENTITY]), 201 if is_new else 200)

    def _preview_remove(self, service: str, domain: str) -> RemovedDomain:
        name, service = self._name(domain), service_name(service)
        return RemovedDomain(name, service, removed=self._stored(name, service) is not None)

    async def _remove(self, service: str, domain: str, query: DomainChangeQuery) -> RemovedDomain:
        name, service = self._name(domain), service_name(service)
        with self._recording(name, service, "removed", query.author):
            return RemovedDomain(name, service, await self._store.remove(name, service))

    @contextlib.contextmanager
    def _recording(self, name: str, service: str, action: Action, author: str) -> Iterator[None]:
        """Record a change also if its confirmation fails: a repeated request changes nothing."""

        def is_done() -> bool:
            return (self._stored(name, service) is not None) == (action == "added")

        was_done = is_done()
        try:
            yield
        finally:
            if is_done() and not was_done:
                self._events.record(name, service, action, author)
