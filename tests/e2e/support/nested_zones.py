"""Generates domains with nested zones, and states what a resolver must answer for their names."""

from dataclasses import dataclass, field
from random import Random

ADDRESSES = {"eu": "192.0.2.10", "us": "192.0.2.20", "cdn": "192.0.2.30"}
OUTSIDE = "lb.cdn.net"  # the target of the region cdn
# With so few labels, names meet zone cuts, wildcards and empty non-terminals in all positions.
PREFIXES = ("", "a.", "b.", "a.a.", "b.a.", "a.b.", "a.b.a.", "b.b.a.")
NAMES_PER_DOMAIN = 7  # so that no chain is longer than an edge follows


@dataclass
class Zone:
    is_signed: bool
    has_ds: bool
    has_secondary: bool
    records: list[dict] = field(default_factory=list)

    def add(self, owner: str, kind: str, data: str) -> None:
        self.records.append({"name": f"{owner}.", "type": kind, "data": data})


@dataclass(frozen=True)
class Expected:
    """The data of an answer before and after the region eu fails, and whether it must have AD."""

    before: str
    after: str
    is_secure: bool


class NestedZones:
    """A random configuration. `expected` is by name and type; TXT records are dynamic updates."""

    def __init__(self, random: Random, domains: list[str]) -> None:
        self._random = random
        self.zones: dict[str, Zone] = {}
        self.services: dict[str, list[str]] = {}
        self.expected: dict[tuple[str, str], Expected] = {}
        for domain in domains:
            self._add_domain(domain)

    def origins(self, name: str) -> list[str]:
        """The zones that contain a name, the closest first."""
        origins = [origin for origin in self.zones if f".{name}".endswith(f".{origin}")]
        return sorted(origins, key=len, reverse=True)

    def _is_secure(self, name: str) -> bool:
        return all(self.zones[origin].has_ds for origin in self.origins(name))

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _add_domain(self, domain: str) -> None:
        for prefix in ("", *self._random.sample(PREFIXES[1:], self._random.randint(1, 3))):
            is_signed = self._chance(0.75)
            has_ds = is_signed and self._chance(0.8)
            self.zones[prefix + domain] = Zone(is_signed, has_ds, has_secondary=self._chance(0.4))

        owners = [star + prefix + domain for prefix in PREFIXES for star in ("", "*.")]
        targets = {OUTSIDE: Expected(ADDRESSES["cdn"], ADDRESSES["cdn"], is_secure=False)}
        for owner in self._random.sample(owners, NAMES_PER_DOMAIN):
            expected = self._add_owner(owner, targets)
            self._add_leftover(owner)
            # The first match of a wildcard sorts before all configured names, the second after.
            for name in dict.fromkeys(owner.replace("*", match) for match in ("0", "x.y")):
                targets[name] = self.expected[name, "A"] = expected
                if self._chance(0.3):
                    token = Expected('"token"', '"token"', self._is_secure(name))
                    self.expected[f"_acme-challenge.{name}", "TXT"] = token

    def _add_owner(self, owner: str, targets: dict[str, Expected]) -> Expected:
        zone = self.zones[self.origins(owner)[0]]
        is_secure = self._is_secure(owner)
        kind = self._random.choice(("service", "A", "ALIAS", "CNAME"))
        if kind == "service" or (kind == "CNAME" and owner in self.zones):
            standby = self._random.choice(("us", "cdn"))
            self.services[owner] = ["eu", standby]
            # The answer for cdn may be a CNAME to its unsigned name.
            return Expected(ADDRESSES["eu"], ADDRESSES[standby], is_secure and standby == "us")
        if kind == "A":
            address = f"198.51.100.{len(targets)}"
            zone.add(owner, kind, address)
            return Expected(address, address, is_secure)
        name, target = self._random.choice(list(targets.items()))
        zone.add(owner, kind, f"{name}.")
        if kind == "CNAME":
            is_secure &= target.is_secure
        return Expected(target.before, target.after, is_secure)

    def _add_leftover(self, owner: str) -> None:
        """Sometimes the parent still has a record from before the child zone was split off."""
        for origin in self.origins(owner)[1:]:
            if self._chance(0.2):
                records = (("A", "203.0.113.1"), ("ALIAS", "ns.cdn.net."))
                self.zones[origin].add(owner, *self._random.choice(records))
