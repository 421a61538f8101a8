"""gdnsd with its plug-ins `simplefo` and `http_status`: see gdnsd-plugin-simplefo(8)."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site, zone_file
from tests.lab.bench.clients.internet import HERE, THERE


def configure(site: Site) -> Sequence[str]:
    # It refuses an interval below 2 s. Two failures then take about as long as three of the others.
    site.write(
        "config",
        f"""
options => {{ listen => {site.address("dns")}, run_dir => {site.folder}/run, state_dir => {site.folder}/state }}
service_types => {{
  web => {{ plugin => http_status, url_path => /health, interval => 2, timeout => 1, down_thresh => 2 }}
}}
plugins => {{ simplefo => {{
  www => {{ service_types => web, primary => {site.address(HERE)}, secondary => {site.address(THERE)} }}
}} }}
""",
    )
    records = [f"{host} {site.ttl_s}/{site.ttl_s} DYNA simplefo!www" for host in site.hosts]
    site.write(f"zones/{site.zone}", zone_file(site.address("dns"), records))
    return "gdnsd", "-c", str(site.folder), "start"


PRODUCT = Product("gdnsd", ("gdnsd", "--help"), configure)
