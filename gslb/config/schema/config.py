"""`Config`, the whole configuration: ``gslb.yaml``, the regions' files, and the zones' records.

All sections are frozen, picklable pydantic models. They reject unknown keys and use the types of
JSON, so text is never converted to a number. The description of each field appears in
docs/reference/configuration.md, which config/reference.py generates.
"""

from typing import Annotated, Any

from pydantic import Field, InstanceOf

from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.service_routes import ImplicitRoute, ServiceRoute
from gslb.config.schema.services import ServiceSection
from gslb.errors import ConfigProblem, NoBalancer, UnknownName
from gslb.model import SharedBytes
from gslb.model.keys import Hint, Section, WrittenAs


class MainFile(ClusterFile):
    """`gslb.yaml` as it is written. Its further keys are no part of `Config`."""

    balancer: Annotated[Any, WrittenAs(BalancerSection), Hint("[mapping](#balancer)")] = Field(
        None,
        description=(
            "the settings of all regions' balancers, with any of their keys except `routes`: see "
            "docs/howto/shared-settings.md"
        ),
    )
    service_files: bool = Field(
        False, description="whether the files in the folder `services/` have more `services`"
    )


class ServicesFile(Section):
    """A file with some of the services, for editors. Its content is validated in gslb.yaml."""

    services: dict[str, ServiceSection] = Field(description="services, as in gslb.yaml")


class Config(ClusterFile):
    """The whole configuration, validated."""

    regions: dict[str, RegionFile] = Field(
        {}, description="the regions by name, in the order of their files' names"
    )
    zone_images: dict[str, InstanceOf[SharedBytes]] = Field(
        {}, description="each zone's records, with those of its master file"
    )
    zone_notes: tuple[str, ...] = Field((), description="what was merged in the files of zones")
    tolerated: tuple[InstanceOf[ConfigProblem], ...] = Field(
        (), description="the errors that stop `gslb check` and `gslb apply`, but no node"
    )

    @property
    def balancers(self) -> dict[str, BalancerSection]:
        """The balancers by region, without the regions that another balancer serves."""
        return {
            name: region.balancer
            for name, region in self.regions.items()
            if region.balancer is not None
        }

    @property
    def mirrors(self) -> frozenset[str]:
        """The regions that are other people's servers."""
        return frozenset(name for name, region in self.regions.items() if region.is_mirror)

    @property
    def watched_regions(self) -> frozenset[str]:
        """The regions whose Kubernetes watchers may claim names."""
        return frozenset(
            region for service in self.services.values() for region in service.watched_regions
        )

    @property
    def takes_domains(self) -> bool:
        """Whether any service has `customer_domains`."""
        return any(service.customer_domains for service in self.services.values())

    @property
    def shares_state(self) -> bool:
        """Whether a node may hear from others. Without `edges`, there can be any number of them."""
        is_single_node = len(self.edges) == 1 and not self.balancers
        return bool(self.state.redis) and not is_single_node

    def as_written(self) -> Config:
        """Return it with only the routes of their own files in the regions, for comparing files."""
        regions = dict(self.regions)
        for name, balancer in self.balancers.items():
            added = ServiceRoute, ImplicitRoute
            routes = tuple(route for route in balancer.routes if not isinstance(route, added))
            own = balancer.model_copy(update={"routes": routes})
            regions[name] = regions[name].model_copy(update={"balancer": own})
        return self.model_copy(update={"regions": regions})

    def region_of(self, name: str) -> RegionFile:
        """Return the region with this name, or raise `UnknownName`."""
        if name not in self.regions:
            raise UnknownName("region", name, self.regions)
        return self.regions[name]

    def balancer_of(self, region: str) -> BalancerSection:
        """Return the balancer of a region, or raise `UnknownName` or `NoBalancer`."""
        region_file = self.region_of(region)
        if region_file.balancer is None:
            raise NoBalancer(region_file.region)
        return region_file.balancer
