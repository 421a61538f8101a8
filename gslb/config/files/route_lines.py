"""Finds the file and the line of a route after the configuration was loaded.

A `Config` has no lines, so the texts are parsed again, each when it is first needed. Without them,
a place is unknown.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from gslb.config.files.texts import MAIN_FILE
from gslb.config.files.yaml_reader import Document, read
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.service_routes import ImplicitRoute, NoRoute, ServiceRoute
from gslb.config.schema.short_forms import expand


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
        return self.document.file if self.document else ""

    @property
    def line(self) -> int | None:
        return self.document.line(*self.path) if self.document else None


class RouteLines:
    """The places of balancers and routes in the texts of a valid configuration, given by path."""

    def __init__(self, texts: Mapping[str, bytes]) -> None:
        self._texts = texts
        self._documents: dict[str, Document] = {}

    def balancer(self, region: str) -> ConfigPlace:
        names = [name for name in self._texts if name.endswith(".yaml") and "/" not in name]
        # A region's file may have any name, but few do.
        for name in sorted(names, key=lambda name: name != f"{region}.yaml"):
            if name != MAIN_FILE and self._document(name).tree.get("region") == region:
                return ConfigPlace(self._document(name), ("balancer",))
        return ConfigPlace()

    def service(self, name: str) -> ConfigPlace:
        """Return the place of a service's `http`."""
        if MAIN_FILE not in self._texts:
            return ConfigPlace()
        document = self._document(MAIN_FILE)
        return ConfigPlace(document, ("services", document.spelling("services", name), "http"))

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
            document.tree = expand(document.tree, ClusterFile if name == MAIN_FILE else RegionFile)
            self._documents[name] = document
        return self._documents[name]


def _service_of(route: RouteSection) -> str:
    return route.service if isinstance(route, ServiceRoute) else ""
