"""PowerDNS with a Lua record: the closest address at which a URL answers. One failed check takes an address out."""

from collections.abc import Sequence

from data.geoip.mmdb import ABSENT, MmdbHeader, graft, serialize
from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE, THERE

PLACES = ((51.5, -0.1), (40.7, -74.0))
VERSION = ("pdns_server", "--version")


def _geo_database(site: Site) -> str:
    """The lower half of all addresses is in London, the other one in New York.

    PowerDNS ignores a location without `accuracy_radius`, as are those of the database that ships with gslb.
    """
    places = [
        {"location": {"latitude": north, "longitude": east, "accuracy_radius": 50}}
        for north, east in PLACES
    ]
    file = site.folder / "places.mmdb"
    file.write_bytes(
        serialize(graft((0, 1), ABSENT), places, MmdbHeader("City", "two places", 1)).content
    )
    return str(file)


def with_check(site: Site, function: str, checked: str) -> Sequence[str]:
    """The command of a server whose records call this Lua function, with `checked` as its first argument."""
    addresses = f"{{'{site.address(HERE)}', '{site.address(THERE)}'}}"
    record = (
        f"""LUA A "{function}({checked}, {addresses}, {{selector='pickclosest', timeout=1}})\""""
    )
    zone = site.write("zone", site.zone_file(record))
    zones = site.write("named.conf", f'zone "{site.zone}" {{ type master; file "{zone}"; }};\n')
    site.write(
        "pdns.conf",
        f"""
launch=bind,geoip
bind-config={zones}
geoip-database-files=mmdb:{_geo_database(site)}
enable-lua-records=yes
lua-health-checks-interval=1
local-address={site.address("dns")}
socket-dir={site.folder}
security-poll-suffix=
""",
    )
    return "pdns_server", f"--config-dir={site.folder}"


PRODUCT = Product(
    "PowerDNS, `ifurlup`", VERSION, lambda site: with_check(site, "ifurlup", "'http://www/health'")
)
