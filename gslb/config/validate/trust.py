"""Reports settings with which strangers would be trusted, unless the file says that this is meant.

Each of them is right in some networks, which gslb can't see. So every error has a second remedy that
changes nothing but the file, and that earlier versions accept, too.
"""

from collections.abc import Sequence

from gslb.balancer.own_address import is_loopback
from gslb.config.files.source import Source
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.model import UNIX, Listener
from gslb.model.regions import is_private
from gslb.model.units import split_host_port

SMTP_PORTS = frozenset({25, 465, 587})


def check_trust(main: Document, regions: Sequence[Source[RegionFile]], config: Config) -> None:
    """Check the front doors and the balancers of a configuration without other errors."""
    _check_proxy_headers(main, ("edge", "frontdoor"), config.edge.frontdoor.listen)
    for name, edge in config.edges.items():
        _check_proxy_headers(main, ("edges", name, "frontdoor"), edge.frontdoor.listen)
    for source in regions:
        if source.balancer is not None:
            _check_tls_proxy(source.document, config.regions[source.region].url, source.balancer)
            _check_proxy_headers(source.document, ("balancer",), source.balancer.listen)
            _check_mail_pools(source.document, source.balancer)


def _check_proxy_headers(document: Document, owner: KeyPath, listeners: Sequence[Listener]) -> None:
    """Report public listeners with `proxy_protocol: true`, at which `allow` and limits are void."""
    for index, listener in enumerate(listeners):
        path = *owner, "listen", index, "proxy_protocol"
        if listener.address.startswith(UNIX) or document.at(*path) is not True:
            continue
        host, _ = split_host_port(listener.address)
        if not (is_loopback(host) or is_private(host)):
            everyone = '["::/0"]' if ":" in host else "[0.0.0.0/0]"
            document.tolerate(
                path,
                f"anyone who reaches {listener.address} can claim any client address",
                f"list the networks of your proxies; or write `{everyone}` if a firewall keeps "
                "others out",
            )


def _check_mail_pools(document: Document, balancer: BalancerSection) -> None:
    """Report mail servers that can't tell clients from the node, which is often in `mynetworks`."""
    for name in sorted(balancer.tcp_pools):
        pool = balancer.pools[name]
        ports = {server.port for server in pool.servers}
        if pool.discovery is not None and pool.discovery.port is not None:
            ports.add(pool.discovery.port)
        if "proxy_protocol" not in pool.model_fields_set and ports & SMTP_PORTS:
            document.tolerate(
                ("balancer", "pools", name),
                "these mail servers see the node's address for all clients. If they trust it, "
                "anybody can relay mail",
                "write `proxy_protocol: v1`, and enable it at the servers; or "
                "`proxy_protocol: null` if they don't trust the node",
            )


def _check_tls_proxy(document: Document, url: str, balancer: BalancerSection) -> None:
    """Report a proxy that ends TLS and isn't trusted. An `allow` for its network would admit all."""
    if not url.startswith("https:") or "trusted_proxies" in balancer.model_fields_set:
        return
    if not any(one.tls or one.proxy_networks for one in balancer.listen if not one.pool):
        document.tolerate(
            ("url",),
            "no listener has TLS, so a proxy must end it, and `allow`, limits and servers would "
            "take that proxy for the client",
            "if there is no such proxy, add a listener with `tls`; otherwise list its addresses in "
            "`balancer.trusted_proxies`, or write `trusted_proxies: []` if its connections come "
            "from the clients' own addresses",
        )
