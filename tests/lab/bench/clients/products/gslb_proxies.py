"""The layout of docs/howto/browsers.md: clients connect to edges, which forward their requests to the regions."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import PROXIES, Product, Site
from tests.lab.bench.clients.internet import HERE, THERE
from tests.lab.bench.clients.products import gslb


def configure(site: Site) -> Sequence[str]:
    # The name server is also the edge near THERE. A wildcard is no name for a handshake, so the check has another.
    service_keys = f"""
    frontdoor: {{mode: proxy}}
    addresses: {{{HERE}: [{", ".join(map(site.address, PROXIES))}], {THERE}: [{site.address("dns")}]}}
    check: {{type: tls, server_name: {site.zone}}}
"""
    return gslb.configure(site, PROXIES, service_keys)


PRODUCT = Product(
    "gslb, edges as proxies",
    gslb.VERSION,
    configure,
    gslb.region,
    proxies={name: gslb.edge(name) for name in PROXIES},
)
