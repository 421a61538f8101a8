"""Finds what a new configuration does to the stored domains. The configuration always wins."""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Self

from gslb.common.remarks import Remark
from gslb.config.compile.plan import compile_plan
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.config import Config
from gslb.control.domains.admission import DomainAdmission
from gslb.model.findings import ConfigFinding


@dataclass(frozen=True, slots=True)
class StoredDomains:
    """The service of each domain, under the configuration in use.

    Attributes:
        served: The domains without a conflict.
        blocked: The others, which a new configuration may serve again.
    """

    served: Mapping[str, str] = field(default_factory=dict)
    blocked: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def under(cls, config: Config, services: Mapping[str, str]) -> Self:
        """Sort domains, given with their services, by whether a configuration serves them."""
        conflicts = _conflicts(config, services)
        served = {name: service for name, service in services.items() if name not in conflicts}
        return cls(served, {name: services[name] for name in conflicts})

    def findings(self, new: Config) -> Iterator[ConfigFinding]:
        """Yield a finding for each domain that its service would lose."""
        for name, text in self._losses(new):
            yield ConfigFinding.of(
                "domain-removed", self.served[name], name, text=f"{name}: {text}"
            )

    def effects(self, new: Config) -> Iterator[Remark]:
        """Yield the losses, and the domains that are served again."""
        yield from (Remark(name, text) for name, text in self._losses(new))
        for name, service in self.under(new, self.blocked).served.items():
            yield Remark(name, f"served as a domain of {service} again")

    def _losses(self, new: Config) -> Iterator[tuple[str, str]]:
        for name, conflict in sorted(_conflicts(new, self.served).items()):
            yield name, f"no longer served as a domain of {self.served[name]}: {conflict}"

    def as_aliases(self, old: Config, new: Config) -> tuple[Config, Config]:
        """Return both configurations with domains among the aliases, for comparing their guards.

        A domain gets the routes of an alias. One is enough for all domains of a service that the
        same configured hosts match, so the comparison doesn't grow with their number.
        """
        services = {**self.served, **self.blocked}
        if not services:
            return old, new
        before, after = self.served, self.under(new, services).served
        hosts = {*_hosts(old), *_hosts(new)}
        samples: dict[Hashable, str] = {}
        for name in sorted(before.keys() | after.keys()):
            matching = frozenset(hosts_matching(name) & hosts)
            samples.setdefault((services[name], name in before, name in after, matching), name)
        return (
            _with_aliases(old, {name: before[name] for name in samples.values() if name in before}),
            _with_aliases(new, {name: after[name] for name in samples.values() if name in after}),
        )


def _conflicts(config: Config, services: Mapping[str, str]) -> dict[str, str]:
    if not services:
        return {}
    conflict = DomainAdmission(config, compile_plan(config)).conflict
    return {name: text for name, service in services.items() if (text := conflict(name, service))}


def _hosts(config: Config) -> Iterator[str]:
    for name, service in config.services.items():
        yield from (name, *service.aliases)
    for balancer in config.balancers.values():
        yield from (host for route in balancer.routes for host in route.match.hosts)


def _with_aliases(config: Config, aliases: Mapping[str, str]) -> Config:
    services = dict(config.services)
    for alias, name in aliases.items():
        section = services[name]
        services[name] = section.model_copy(update={"aliases": (*section.aliases, alias)})
    return config.model_copy(update={"services": services})
