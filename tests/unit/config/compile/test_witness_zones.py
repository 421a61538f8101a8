"""The zones that are delegated to each edge, and the addresses in their glue."""

import pytest

from gslb.config.compile.witness_zones import edge_addresses, witness_origins
from gslb.edge.dns.wire import NS, A, pack_address
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from tests.support.config.config_files import CLUSTER, loaded

KEY = {"GSLB_CLUSTER_KEY": "k" * 64}
LISTED = CLUSTER.replace("probe: {", 'probe: {witnesses: [203.0.113.1, "[2001:db8::1]:5353"], ')
EDGE_1 = "edge-1: {}"


def test_the_first_zone_delegates_two_zones_to_each_edge(tmp_path):
    config = loaded(tmp_path, {"gslb.yaml": LISTED}, **KEY)
    assert config.probe.witnesses == (("203.0.113.1", 53), ("2001:db8::1", 5353))
    image = ZoneImage(config.zone_images["example.com"].data)
    for label in ("gslb-witness-edge-2", "gslb-retry-edge-2"):
        name = wire_name(f"{label}.example.com")
        records = {kind: rrset.rdatas for kind, rrset in image.get(name).items()}
        assert records == {NS: (name,), A: (pack_address("198.51.100.53"),)}


@pytest.mark.parametrize(
    ("entry", "addresses"),
    [
        (EDGE_1, ("192.0.2.53", "2001:db8::53")),
        ("edge-1: {dns: {public_addresses: [192.0.2.7]}}", ("192.0.2.7",)),
        ("ns1: {}", ("192.0.2.53", "2001:db8::53")),
        ('Paris_A.1: {dns: {listen: ["192.0.2.7:53", "10.0.0.7:53"]}}', ("192.0.2.7",)),
        ('anycast: {dns: {listen: ["192.0.2.7:53", "198.51.100.53:53"]}}', ("192.0.2.7",)),
    ],
)
def test_the_address_of_an_edge(tmp_path, entry, addresses):
    text = LISTED.replace(EDGE_1, entry).replace('["198.51.100.53"]', "[198.51.100.53, 192.0.2.9]")
    config = loaded(tmp_path, {"gslb.yaml": text}, **KEY)
    name = entry.partition(":")[0]
    assert edge_addresses(config)[name] == addresses
    assert witness_origins(config)[name].usual.partition(".")[2] == "example.com"
