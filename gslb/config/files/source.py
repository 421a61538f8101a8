"""The inputs of validation: a parsed file with its model, and which keys to check."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection, RouteSettings
from gslb.config.schema.service_routes import HttpSection
from gslb.model.keys import Section


@dataclass(frozen=True, slots=True)
class RouteList:
    """The routes of one service or one region, and where they are written.

    Attributes:
        path: That of the section with the key `routes`.
        routes: The routes. Those of a service have the settings of its `http` filled in.
        service: The name of the service, or "" for a region.
    """

    document: Document
    path: KeyPath
    routes: Sequence[RouteSection]
    service: str = ""
    http: HttpSection | None = None

    def path_of(self, index: int) -> KeyPath:
        return *self.path, "routes", index

    def as_written(self) -> Iterator[tuple[KeyPath, RouteSettings]]:
        """Yield a service's `http` and each route with their paths, and with only their own keys."""
        if self.http is not None:
            yield self.path, self.http
        for index, route in enumerate(self.http.routes if self.http else self.routes):
            yield self.path_of(index), route


@dataclass(slots=True)
class Source[S: Section]:
    """A parsed file and its model, which is None if the file has too many errors.

    ``region``, ``pools``, ``zones`` and ``limits`` are the names as written in the file. They
    include invalid entries, so that a reference to one isn't reported as a second error.

    ``route_lists`` has the routes of the services in gslb.yaml. For a balancer, it has those of its
    services, and then its own. ``unrouted_pools`` are the candidates for its implicit route.
    """

    document: Document
    model: S | None
    region: str = ""
    pools: frozenset[str] = frozenset()
    zones: frozenset[str] = frozenset()
    limits: frozenset[str] = frozenset()
    route_lists: list[RouteList] = field(default_factory=list)
    unrouted_pools: frozenset[str] = frozenset()

    @property
    def balancer(self) -> BalancerSection | None:
        """The balancer in a region's file, if it has a usable one."""
        return self.model.balancer if isinstance(self.model, RegionFile) else None


def all_route_lists(
    main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]
) -> list[RouteList]:
    """Return the routes of each service, and those in each region's file."""
    return [*main.route_lists, *(one.route_lists[-1] for one in regions if one.route_lists)]


@dataclass(frozen=True, slots=True)
class KeyChecks:
    """Selects which certificates and keys to check.

    Attributes:
        node: The name of an edge or a region, or None for all nodes.
        now: The Unix time for finding expired certificates. None skips this check, because the
            clock of a starting node may be wrong.
        files: Whether the files are on this host. If not, only the checks that need no files run.
    """

    node: str | None = None
    now: float | None = None
    files: bool = True
