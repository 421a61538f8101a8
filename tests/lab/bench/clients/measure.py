"""All products suffer the same loss at the same time: when is each client served again?"""

import tempfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.lab.bench.clients.driver import APPLICATION_PORT, PROXIES, Product, Site
from tests.lab.bench.clients.internet import HERE, START_S, THERE, Disturbed, Internet, Plan, say
from tests.lab.bench.clients.report import LOSSES, Row, cells
from tests.support.clusters.sandbox import until
from tests.support.proxy.reference_proxies import nginx_of
from tests.support.tls.certificates import Authority

TRIES = 3


def measure(plan: Plan, products: Mapping[str, Product], loss: str, ttl_s: int) -> list[Row]:
    """A row for each product to which the loss applies."""
    if loss == "edge":
        products = {name: product for name, product in products.items() if product.proxies}
    if not products:
        return []
    for _ in range(TRIES - 1):
        try:
            return _measure(plan, products, loss, ttl_s)
        except Disturbed as error:
            say(f"{error} Once more.")
    return _measure(plan, products, loss, ttl_s)


def _measure(plan: Plan, products: Mapping[str, Product], loss: str, ttl_s: int) -> list[Row]:
    survivor = HERE if loss == "edge" else THERE  # the region that should serve after the loss
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        authority = Authority(folder / "certificates")
        sites = [
            Site(name, number, plan.hosts, ttl_s, folder / name, authority)
            for number, name in enumerate(products, 1)
        ]
        hosts = {
            site.host(role): site.address(role)
            for site in sites
            for role in ("dns", HERE, THERE, *products[site.name].proxies)
        }
        zones = {site.zone: site.address("dns") for site in sites}
        with (
            Internet(folder, plan, hosts, zones, authority.file) as internet,
            ThreadPoolExecutor(len(sites)) as threads,
        ):
            list(threads.map(lambda site: _start(internet, site, products[site.name]), sites))
            internet.start_resolver()
            lost_at = internet.start_clients(zones)
            list(threads.map(lambda site: _lose(internet, site, loss), sites))
            say(LOSSES[loss])
            time.sleep(plan.limit_s)  # until all requests from before the loss are in the logs
            for zone in zones:
                internet.check_served(zone, lost_at)
            internet.watch(list(zones), survivor, lost_at)
            return [
                Row(
                    loss,
                    products[site.name].title,
                    cells(internet.visits(site.zone), lost_at, survivor),
                )
                for site in sites
            ]


def _start(internet: Internet, site: Site, product: Product) -> None:
    """Starts each host after those that it checks: one that sees them down needs time to believe otherwise."""
    network = internet.network

    def wait_for(role: str, region: str) -> None:
        name = f"{site.hosts[0]}.{site.zone}"
        until(
            lambda: internet.region_at(site.address(role), name) == region,
            START_S,
            f"{site.host(role)} serves HTTP/2",
        )

    site.folder.mkdir()
    name_server = product.configure(site)
    for region in (HERE, THERE):
        folder = site.folder / f"application-{region}"
        host = site.host(region)
        folder.mkdir()
        # One page plays the users of many sites, and must be allowed to read their responses.
        headers = "add_header Cache-Control no-store; add_header Access-Control-Allow-Origin *;"
        page = f"if (-f {folder}/ill) {{ return 503; }} {headers} return 200 {region};"
        server = f"server {{ listen 127.0.0.1:{APPLICATION_PORT}; {page} }}"
        network.start(f"{host}-application", host, *nginx_of(folder, server))
        network.start(f"{host}-balancer", host, *product.balancer(site, region), folder=site.folder)
    for region in (HERE, THERE):
        wait_for(region, region)
    for role, command in product.proxies.items():
        network.start(site.host(role), site.host(role), *command, folder=site.folder)
    for role in product.proxies:
        wait_for(role, HERE)
    network.start(site.host("dns"), site.host("dns"), *name_server, folder=site.folder)
    until(lambda: _is_ready(internet, site, product), START_S, f"{site.name} answers")


def _is_ready(internet: Internet, site: Site, product: Product) -> bool:
    """Whether the name server answers, and with the same TTL as all others. The resolver must not learn it yet."""
    question = f"@{site.address('dns')}", f"{site.hosts[0]}.{site.zone}"
    records = internet.network.run(
        "clients", "dig", "+noall", "+answer", "+time=1", "+tries=1", *question
    ).stdout.splitlines()
    return [record.split()[1:] for record in records] == [
        [str(site.ttl_s), "IN", "A", site.address(role)] for role in product.proxies or [HERE]
    ]


def _lose(internet: Internet, site: Site, loss: str) -> None:
    match loss:
        case "killed":
            internet.network.stop(f"{site.host(HERE)}-balancer")
        case "dark":
            internet.silence(site.host(HERE))
        case "503":
            site.write(f"application-{HERE}/ill", "")
        case "edge":  # the first in the answer, which all clients use
            internet.silence(site.host(PROXIES[0]))
