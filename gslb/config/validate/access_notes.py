"""The notes of ``gslb check`` about whom a node trusts, and about buffering."""

from collections.abc import Iterator, Mapping

from gslb.common.remarks import Remark
from gslb.common.text import some_names
from gslb.config.requests.table import RouteTable
from gslb.config.requests.wording import describe_route
from gslb.config.schema.config import Config
from gslb.model import Route


def access_notes(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Remark | str]:
    """Yield all these notes."""
    for name, service in config.services.items():
        own = {region: tables[region] for region in service.regions if region in tables}
        yield from (Remark(name, note) for note in _note_buffering(config, own, name))

    if config.state.redis and config.state.require_signatures and not config.secrets.cluster:
        yield (
            "without secrets.cluster, anyone who can write to Redis can steer your clients. Add a "
            "key (see docs/concepts/state.md#signatures), or write `require_signatures: false` in "
            "`state`"
        )
    if config.secrets.cluster and not config.state.require_signatures:
        yield (
            "despite secrets.cluster, nodes accept unsigned reports. Remove `require_signatures: "
            "false` from `state` once all nodes have the key"
        )


def _note_buffering(config: Config, tables: Mapping[str, RouteTable], host: str) -> Iterator[str]:
    """Note uploads that only some regions stream. A region also buffers those that it forwards."""

    def streams(region: str, route: Route | None) -> bool:
        if route is None or not route.pools:
            return True
        return config.balancers[region].buffering(route.buffer, route.pools[0]).streams_uploads

    streamed = {
        describe_route(route): route
        for region, table in tables.items()
        for route in table.of_host(host)
        if route.pools and not route.stays_in_region and streams(region, route)
    }
    for requests, route in streamed.items():
        if names := [one for one in tables if not streams(one, tables[one].route_for(route, host))]:
            yield (
                f"uploads for {requests} are streamed, but buffered in {some_names(names)}, where "
                "a stream would stall. Give this route the same `buffer` in all regions"
            )
