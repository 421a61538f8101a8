"""Lists the nodes of a configuration with their admin URLs."""

from functools import partial

from gslb.admin.config_responses import NodeAddress, admin_url
from gslb.config.compile.plan import edge_settings
from gslb.config.schema.config import Config


def configured_nodes(config: Config) -> list[NodeAddress]:
    """Return the edges, and then the regions that have nodes."""
    url_of = partial(admin_url, has_tls=config.admin.tls is not None)
    edges = [
        NodeAddress(name, url_of(edge_settings(config, name).admin), is_edge=True)
        for name in config.edges or ["edge-1"]
    ]
    regions = [
        NodeAddress(name, url_of(balancer.admin), is_edge=False)
        for name, balancer in config.balancers.items()
    ]
    return edges + regions
