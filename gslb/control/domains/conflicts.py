"""Keeps a ticket open while the configuration keeps stored domains from being served."""

from collections.abc import Iterable, Iterator

from gslb.common.text import counted
from gslb.config.schema.config import Config
from gslb.control.domains.store.component import DomainStore
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot


class DomainConflicts(Component):
    """Runs at edges. Only a new configuration makes it look at all domains again."""

    def __init__(self, store: DomainStore) -> None:
        self._store = store
        self._config: Config | None = None
        self._services: dict[str, str] = {}  # of the domains that have a conflict
        self._problems: list[Problem] | None = None
        store.changed.connect(self._check)

    def find_problems(self, snapshot: NodeSnapshot) -> Iterable[Problem]:
        if self._config is not self._store.admission.config:
            self._config = self._store.admission.config
            self._check(self._store.domains)
        if self._problems is None:
            self._problems = list(self._describe())
        return self._problems

    def _check(self, names: Iterable[str]) -> None:
        if self._config is None:
            return
        store = self._store
        self._problems = None
        for name in names:
            self._services.pop(name, None)
            if store.has_conflict(name):
                self._services[name] = store.domains[name].service

    def _describe(self) -> Iterator[Problem]:
        by_service: dict[str, list[str]] = {}
        for name, service in self._services.items():
            by_service.setdefault(service, []).append(name)
        for service, names in by_service.items():
            first = min(names)
            headline = f"{service} has {counted(len(names), 'domain')} that it can't serve"
            cause = f"{first}: {self._store.admission.conflict(first, service)}"
            yield Problem("domain_conflict", Subject(service=service), headline, (cause,))
