"""Imports the code of a node's workers and its prober, before the supervisor forks them.

They then share one copy. An import after the fork also costs several times its own size, because
it writes to the pages of the modules that it uses. And a worker that is replaced after an upgrade
has changed the files still runs the version of its node.

So a `lazy import` in the code of workers must name a module that is loaded by then. Otherwise its
first use would also pause a worker's event loop.

The code that only control needs is imported there, after the fork. Importing it before takes 7 MiB
more: the supervisor would keep the original of each page that control writes to.
"""

import importlib

from gslb.config.compile.plan import NodeSettings
from gslb.runtime.context import Role
from gslb.steering import cables
from gslb.steering.geo import centroids

_EVERY_NODE = (
    "gslb.control.health.prober_process",
    "gslb.health.regions.region_check",  # the prober unpickles it
    "gslb.node.worker.worker",
)
# These load nghttp2, which a node without HTTP/2 must not have in its memory: see SECURITY.md. A
# reload that turns HTTP/2 on or off restarts the node in place.
_HTTP2 = (
    "gslb.balancer.proxy.servers.http2.connection",
    "gslb.balancer.proxy.servers.http2.upstream",
    "gslb.http.listeners.http2_connection",
)


def preload(role: Role, settings: NodeSettings) -> None:
    """Import what a node needs. An edge without listeners has no front door."""
    modules = list(_EVERY_NODE)
    if role == "region":
        modules.append("gslb.node.worker.region_plane")
    else:
        modules.append("gslb.node.worker.dns_plane")
        if settings.listeners:
            modules.append("gslb.node.worker.frontdoor_plane")
    if settings.has_http2:
        modules += _HTTP2

    for module in modules:
        importlib.import_module(module)

    # The same applies to the data files of the package, which these functions cache.
    centroids.table()
    cables.model_text()
