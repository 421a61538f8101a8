"""A target with dots but no last dot is an error, unless the zone has that name."""

import pytest

from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.edge.dns.wire import MX
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import ConfigError
from tests.support.config.config_files import changed, loaded

CLUSTER = """
cluster: test
state: {redis: [], directory: state}
zones:
  example.com:
    nameservers: {ns1.dns: [192.0.2.53]}
    file: zone
    updates: [{key: dhcp, secret: {env: KEY}, names: [pc.office, "*"], types: [A]}]
    records:
      - {name: shop, type: %s, data: '%s'}
      - {name: "*", type: A, data: 192.0.2.1}
      - {name: "*.apps", type: A, data: 192.0.2.1}
      - {name: a.mail.eu, type: A, data: 192.0.2.1}
      - {name: sub, type: NS, data: ns.example.net.}
      - {name: old, type: DNAME, data: example.net.}
  child.example.com:
    nameservers: {ns1.dns.example.com.: []}
services:
  www.eu.example.com: {regions: [west]}
  "*.tenants.example.com": {regions: [west]}
"""
WEST = changed("west.yaml", "http://127.0.0.1:8101", "http://west.regions.example.com")


def load_with(folder, kind, data):
    files = {"gslb.yaml": CLUSTER % (kind, data), "zone": "in.file A 192.0.2.1\n"}
    return loaded(folder, files | {"west.yaml": WEST}, KEY="A" * 43 + "=")


@pytest.mark.parametrize(
    ("kind", "data", "name"),
    [
        ("MX", "10 MX.example.net", "mx.example.net"),
        ("CNAME", "shops.example.net", "shops.example.net"),
        ("ALIAS", "cdn.example.net", "cdn.example.net"),
        ("NS", "ns.example.net", "ns.example.net"),
        ("SRV", "0 1 443 sip.example.net", "sip.example.net"),
        ("HTTPS", "1 cdn.example.net alpn=h2", "cdn.example.net"),
        ("CNAME", "a.apps", "a.apps"),
        ("CNAME", "a.tenants", "a.tenants"),
        ("CNAME", "mail.eu", "mail.eu"),
    ],
)
def test_the_error_offers_both_readings(tmp_path, kind, data, name):
    (problem,) = load_with(tmp_path, kind, data).tolerated
    assert problem.path.endswith("records[0].data")
    assert problem.remedy == f"write {name}. with its last dot, or else {name}.example.com."
    with pytest.raises(ConfigError, match="last dot"):
        load(tmp_path, environment=None, strict=True)


@pytest.mark.parametrize(
    "target",
    [
        "mx.example.net.",
        "a.apps.example.com.",
        "missing",
        "@",
        ".",
        r"one\.label",
        "A.Mail.eu",
        "in.file",
        "ns1.dns",
        "deep.er.sub",
        "a.old",
        "a.child",
        "www.eu",
        "west.regions",
        "pc.office",
    ],
)
def test_targets_with_one_meaning_pass(tmp_path, target):
    assert not load_with(tmp_path, "MX", f"10 {target}").tolerated


def test_a_node_serves_the_name_in_the_zone_and_reports_it_also_from_the_cache(tmp_path):
    load_with(tmp_path, "MX", "10 mx.example.net")
    cache = ZoneCache(tmp_path)
    for _ in range(2):
        config = load(tmp_path, environment=None, zones=cache)
        assert len(config.tolerated) == 1
        records = ZoneImage(config.zone_images["example.com"].data).get(
            wire_name("shop.example.com")
        )
        assert records[MX].rdatas == (b"\0\n" + wire_name("mx.example.net.example.com"),)
