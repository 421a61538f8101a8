"""Finds the file and the line of a route after the configuration was loaded.

A `Config` has no lines, so the texts are parsed again, each when it is first needed. Without them,
a place is unknown.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from gslb.config.files.documents import has_services, is_settings_file
from gslb.config.files.shared_balancer import add_shared_balancer
from gslb.config.files.texts import MAIN_FILE, SERVICES
from gslb.config.files.yaml_reader import Document, read
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection, access_rule
from gslb.config.schema.service_routes import ImplicitRoute, NoRoute, ServiceRoute
from gslb.config.schema.short_forms import expand
from gslb.model import AccessRule


class ConfigPlace(NamedTuple):
    """A value in a file, or where it would be."""

    document: Document | None = None
    path: KeyPath = ()

    def below(self, *keys: str | int) -> ConfigPlace:
        return ConfigPlace(self.document, (*self.path, *keys))

    def has(self, key: str) -> bool:
        """Return whether it is a mapping with a value for this key."""
        mapping = self.document.at(*self.path) if self.document else None
        return isinstance(mapping, Mapping) and mapping.get(key) is not None

    @property
    def file(self) -> str:
        return self.document.file_of(self.document.line(*self.path)) if self.document else ""

    @property
    def line(self) -> int | None:
        return int(self.document.line(*self.path)) if self.document else None


class RouteLines:
    """The places of balancers and routes in the texts of a valid configuration, given by path."""

    def __init__(self, texts: Mapping[str, bytes]) -> None:
        self._texts = texts
        self._documents: dict[str, Document] = {}
        self._unmerged: dict[str, Document] = {}  # the regions, without the values of gslb.yaml

    def balancer(self, region: str) -> ConfigPlace:
        """Return the place of a region's balancer, which has the values of gslb.yaml, too."""
        names = [name for name in self._texts if name.endswith(".yaml") and "/" not in name]
        # A region's file may have any name, but few do.
        for name in sorted(names, key=lambda name: name != f"{region}.yaml"):
            if name != MAIN_FILE and self._document(name).tree.get("region") == region:
                return ConfigPlace(self._document(name), ("balancer",))
        return ConfigPlace()

    def access_rules(
        self, region: str, rule: AccessRule | None
    ) -> list[tuple[AccessRule | None, ConfigPlace]]:
        """Split a balancer's `allow` and `deny` into those of gslb.yaml and those of its own file."""
        place = self.balancer(region)
        if rule is None or place.document is None or MAIN_FILE not in self._texts:
            return [(rule, place)]
        rules = []
        for document in self._document(MAIN_FILE), self._unmerged[place.document.file]:
            written = expand(document.tree.get("balancer") or {}, BalancerSection)
            part = access_rule(tuple(written.get("allow", ())), tuple(written.get("deny", ())))
            rules.append((part, ConfigPlace(document, ("balancer",))))
        return rules

    def service(self, name: str) -> ConfigPlace:
        """Return the place of a service's `http`."""
        likely = MAIN_FILE, f"{SERVICES}/{name}.yaml"
        for file in sorted(
            filter(is_settings_file, self._texts), key=lambda one: one not in likely
        ):
            document = self._document(file)
            written = document.spelling("services", name)
            if written in document.tree.get("services", ()):
                return ConfigPlace(document, ("services", written, "http"))
        return ConfigPlace()

    def route(
        self, region: str, routes: Sequence[RouteSection], route: RouteSection
    ) -> ConfigPlace:
        """Return the place of one of a balancer's `routes`, or of what gslb has derived it from."""
        if isinstance(route, ImplicitRoute):
            return self.balancer(region).below("pools", route.pool or "")
        service = _service_of(route)
        written = (self.service(service) if service else self.balancer(region)).below("routes")
        if isinstance(route, NoRoute):
            return written
        same_list = [id(one) for one in routes if _service_of(one) == service]
        return written.below(same_list.index(id(route)))

    def _document(self, name: str) -> Document:
        if name not in self._documents:
            document = read(name, self._texts[name])
            if has_services(name, document.tree):
                document.tree = expand(document.tree, ClusterFile)
            else:
                self._unmerged[name] = Document(name, document.tree)
                document.tree = expand(document.tree, RegionFile)
                if MAIN_FILE in self._texts:
                    add_shared_balancer(self._document(MAIN_FILE), document)
            self._documents[name] = document
        return self._documents[name]


def _service_of(route: RouteSection) -> str:
    return route.service if isinstance(route, ServiceRoute) else ""
