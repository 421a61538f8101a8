"""Keeps the names of domains sorted, so that a page of a list costs no more than its size."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Mapping
from heapq import merge
from itertools import islice

from gslb.control.domains.models import Domain


class SortedDomains:
    """The cursor of a page is the last name of the previous one.

    So it works at any edge, and a domain that exists throughout is listed exactly once, whatever
    is added or removed in the meantime.
    """

    def __init__(self, domains: Mapping[str, Domain]) -> None:
        self._services = {name: domain.service for name, domain in domains.items()}
        self._all = sorted(domains)
        self._by_service: dict[str, list[str]] = {}
        for name in self._all:
            self._by_service.setdefault(self._services[name], []).append(name)

    def update(self, name: str, domain: Domain | None) -> None:
        """Note the current owner of a name."""
        if (service := self._services.pop(name, None)) is not None:
            for names in (self._all, self._by_service[service]):
                del names[bisect_left(names, name)]
        if domain is not None:
            self._services[name] = domain.service
            insort(self._all, name)
            insort(self._by_service.setdefault(domain.service, []), name)

    def after(self, cursor: str, count: int, services: Collection[str] | None) -> list[str]:
        """Return the next names of some services, or of all."""
        lists = [self._all]
        if services is not None:
            lists = [self._by_service.get(service, []) for service in services]
        rests = (
            map(names.__getitem__, range(bisect_right(names, cursor), len(names)))
            for names in lists
        )
        return list(islice(merge(*rests), count))
