"""All products lose a region in the same way and at the same time: when is each client served again?"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.lab.bench.clients.driver import APPLICATION_PORT, Product, Site
from tests.lab.bench.clients.internet import HERE, START_S, THERE, Disturbed, Internet, Plan, say
from tests.lab.bench.clients.report import LOSSES, Row, cells
from tests.support.reference_proxies import nginx_of
from tests.support.sandbox import until

TRIES = 3
OPERATOR_S = 90.0  # for what an operator did to have its effect, beside the TTL


def measure(plan: Plan, products: Mapping[str, Product], loss: str, ttl_s: int) -> list[Row]:
    """A row for each product. Where clients still wait after the plan's patience, an operator steps in."""
    for _ in range(TRIES - 1):
        try:
            return _measure(plan, products, loss, ttl_s)
        except Disturbed as error:
            say(f"{error} Once more.")
    return _measure(plan, products, loss, ttl_s)


def _measure(plan: Plan, products: Mapping[str, Product], loss: str, ttl_s: int) -> list[Row]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        sites = [
            Site(name, number, plan.hosts, ttl_s, folder / name)
            for number, name in enumerate(products, 1)
        ]
        hosts = {
            site.host(role): site.address(role) for site in sites for role in ("dns", HERE, THERE)
        }
        zones = {site.zone: site.address("dns") for site in sites}
        with (
            Internet(folder, plan, hosts, zones) as internet,
            ThreadPoolExecutor(len(sites)) as threads,
        ):
            for site in sites:
                _start(internet, site, products[site.name])
            for site in sites:
                until(lambda site=site: _is_ready(internet, site), START_S, f"{site.name} answers")
            internet.start_resolver()
            lost_at = internet.start_clients(zones)
            list(threads.map(lambda site: _lose(internet, site, loss), sites))
            say(LOSSES[loss])
            time.sleep(plan.limit_s)  # until all requests from before the loss are in the logs
            for zone in zones:
                internet.check_served(zone, lost_at)
            waiting = internet.watch(list(zones), lost_at + plan.patience_s)
            ended_at = time.time()
            done = {
                site.zone: _step_in(internet, site, products[site.name], loss)
                for site in sites
                if site.zone in waiting
            }
            for zone in internet.watch(waiting, ended_at + ttl_s + OPERATOR_S):
                done[zone] += "; some clients still wait"
            return [
                Row(
                    loss,
                    products[site.name].title,
                    cells(internet.visits(site.zone), lost_at, ended_at, THERE),
                    done.get(site.zone, "nothing"),
                )
                for site in sites
            ]


def _start(internet: Internet, site: Site, product: Product) -> None:
    network = internet.network
    site.folder.mkdir()
    name_server = product.configure(site)
    for region in (HERE, THERE):
        folder = site.folder / f"application-{region}"
        host = site.host(region)
        folder.mkdir()
        page = f"if (-f {folder}/ill) {{ return 503; }} add_header Cache-Control no-store; return 200 {region};"
        server = f"server {{ listen 127.0.0.1:{APPLICATION_PORT}; {page} }}"
        network.start(f"{host}-application", host, *nginx_of(folder, server))
        network.start(f"{host}-balancer", host, *product.balancer(site, region), folder=site.folder)
    # a name server that sees them down at its start needs time to believe otherwise
    for region in (HERE, THERE):
        until(
            lambda region=region: _serves(internet, site, region),
            START_S,
            f"{site.host(region)} serves",
        )
    network.start(site.host("dns"), site.host("dns"), *name_server, folder=site.folder)
    if product.beside:
        product.beside(site, network)


def _serves(internet: Internet, site: Site, region: str) -> bool:
    return internet.region_of(f"{site.address(region)}/health") == region


def _is_ready(internet: Internet, site: Site) -> bool:
    """Whether the name server answers, and with the same TTL as all others. The resolver must not learn it yet."""
    question = f"@{site.address('dns')}", f"{site.hosts[0]}.{site.zone}"
    fields = internet.network.run(
        "clients", "dig", "+noall", "+answer", "+time=1", "+tries=1", *question
    ).stdout.split()
    return fields[1:5] in (
        [str(site.ttl_s), "IN", "A", site.address(role)] for role in (HERE, "dns")
    )


def _lose(internet: Internet, site: Site, loss: str) -> None:
    match loss:
        case "killed":
            internet.network.stop(f"{site.host(HERE)}-balancer")
        case "dark":
            internet.silence(site.host(HERE))
        case "503":
            site.write(f"application-{HERE}/ill", "")


def _step_in(internet: Internet, site: Site, product: Product, loss: str) -> str:
    """Does what an operator can do, and says it."""
    done = []
    if product.remove:
        product.remove(site, internet.network)
        done.append("remove the address")
    if loss == "503":  # clients keep their connections to it, and ask DNS nothing
        _lose(internet, site, "killed")
        done.append("stop the balancer")
    return ", ".join(done) or "wait"
