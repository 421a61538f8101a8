"""The notes that `gslb check` prints about zones and their records."""

import pytest

from tests.support.config.config_files import CLUSTER, WEST
from tests.unit.config.validate.noted_cluster import EAST, ROUTES, notes_of


@pytest.mark.parametrize(
    ("edges", "redis", "cluster_key", "is_noted"),
    [
        ("{a: {}, b: {}}", "[]", "", True),
        ("{}", "[]", "", True),
        ("{a: {}, b: {}}", "['redis://192.0.2.5']", "", True),
        ("{a: {}, b: {}}", "['redis://192.0.2.5']", "cluster: {env: KEY}", False),
        ("{a: {}}", "[]", "", False),
    ],
)
def test_several_edges_need_redis_and_signatures_for_updates(
    tmp_path, edges, redis, cluster_key, is_noted
):
    cluster = f"""\
cluster: test
edges: {edges}
state: {{redis: {redis}}}
secrets: {{cookie: {{env: KEY}}, {cluster_key}}}
services: {{www.example.com: {{regions: [east, west]}}}}
zones:
  example.com:
    nameservers: {{ns1: [192.0.2.53], ns2: [192.0.2.54]}}
    updates: [{{key: certbot, secret: {{env: KEY}}, names: [_acme-challenge]}}]
"""
    messages = notes_of(tmp_path, gslb=cluster)
    assert any("Several edges need both state.redis" in note for note in messages) is is_noted


@pytest.mark.parametrize(
    ("kind", "data", "target"),
    [
        ("MX", "10 mail.example.com", "mail.example.com."),
        ("MX", "10 Example.COM", "Example.COM."),
        ("CNAME", "www.example.com", "www.example.com."),
        ("NS", "ns.shop.example.com", "ns.shop.example.com."),
        ("SRV", "10 5 5060 sip.example.com", "sip.example.com."),
        ("MX", "10 mail.example.com.", ""),
        ("MX", "10 mail", ""),
        ("MX", "10 mail.example.net", ""),
        ("TXT", "www.example.com", ""),
    ],
)
def test_targets_that_get_the_name_of_the_zone_twice(tmp_path, kind, data, target):
    inline = f"    records:\n      - {{name: shop, type: {kind}, data: {data}}}\n"
    (tmp_path / "zone").write_text(f"shop {kind} {data}\n")
    for written in (inline, "    file: zone\n    records:\n"):
        messages = [
            note
            for note in notes_of(tmp_path, gslb=CLUSTER.replace("    records:\n", written, 1))
            if "last dot" in note
        ]
        assert [note.partition(":")[0] for note in messages] == ["shop.example.com"] * bool(target)
        assert all(note.endswith(f"Write {target} with its last dot") for note in messages)


def test_a_name_server_that_gets_the_name_of_the_zone_twice(tmp_path):
    [note] = notes_of(tmp_path, gslb=CLUSTER.replace("{ns1: [", "{ns1.example.com: [", 1))
    assert note.startswith("example.com: the NS record leads to ns1.example.com.example.com,")


@pytest.mark.parametrize(
    ("record", "aliases", "expected"),
    [
        (
            "{name: shop, type: CNAME, data: www}",
            "",
            "www.example.com: regions don't know that requests for shop",
        ),
        (
            '{name: "*.apps", type: CNAME, data: www}',
            "[a.apps.example.com]",
            "www.example.com: regions don't know",
        ),
        ('{name: "*.apps", type: CNAME, data: www}', '["*.apps.example.com"]', ""),
        ("{name: shop, type: CNAME, data: www}", "[shop.example.com, shop.test]", ""),
        ("{name: shop, type: CNAME, data: mail}", "", ""),
        (
            "{name: shop, type: CNAME, data: mail}",
            "[store.example.com]",
            "store.example.com: DNS doesn't answer this",
        ),
    ],
)
def test_names_that_dns_or_regions_do_not_know(tmp_path, record, aliases, expected):
    text = CLUSTER.replace("    records:\n", f"    records:\n      - {record}\n", 1)
    messages = notes_of(
        tmp_path,
        gslb=text.replace("[west, east]", f"[west, east]\n    aliases: {aliases or '[]'}", 1),
    )
    assert [note[: len(expected)] for note in messages] == [expected] * bool(expected)


@pytest.mark.parametrize(
    ("kind", "data", "missing"),
    [
        ("MX", "10 mial", "mial.example.com"),
        ("MX", "10 mail.example.net", "mail.example.net.example.com"),
        ("CNAME", "ww", "ww.example.com"),
        ("SRV", "0 1 993 imap", "imap.example.com"),
        ("CNAME", "www", ""),
        ("CNAME", "blog", ""),
        ("MX", "10 mail.example.net.", ""),
        ("SRV", "0 0 0 .", ""),
        ("CNAME", "a.apps", ""),
        ("CNAME", "deep.sub", ""),
        ("CNAME", "hosts.dyn", ""),
        ("CNAME", "west", ""),
    ],
)
def test_records_that_lead_to_no_records(tmp_path, kind, data, missing):
    """What may exist isn't noted: by a wildcard, a delegation, an update, or as the name of a region."""
    records = f"    records:\n      - {{name: shop, type: {kind}, data: {data}}}\n"
    records += "      - {name: '*.apps', type: A, data: 192.0.2.9}\n"
    records += "      - {name: sub, type: NS, data: ns.example.net.}\n"
    updates = "    updates: [{key: dhcp, secret: {env: KEY}, names: ['*.dyn'], types: [A]}]\n"
    west = WEST.replace("http://127.0.0.1:8101", "http://west.example.com")
    messages = notes_of(
        tmp_path, gslb=CLUSTER.replace("    records:\n", updates + records, 1), west=west
    )
    matching = [note for note in messages if "has no records" in note]
    assert matching == [
        f"shop.example.com: the {kind} record leads to {missing}, which has no records"
    ] * bool(missing)


def test_a_route_for_a_misspelt_host(tmp_path):
    routes = "  routes: [{match: {host: %s}, pool: web}, {match: {}, pool: web}]\n  pools:"

    def about_records(host):
        notes = notes_of(
            tmp_path, east=EAST.removesuffix(ROUTES).replace("  pools:", routes % host)
        )
        return [note for note in notes if "no records" in note]

    [note] = about_records("ww.example.com")
    assert note == (
        "east: there are no records for ww.example.com, so its route gets no requests: did you mean 'www.example.com'?"
    )
    for host in ("www.example.com", "mail.example.com", "www.example.net", "'*.example.com'"):
        assert about_records(host) == []


@pytest.mark.parametrize(
    ("kind", "data", "is_noted"),
    [
        ("HTTPS", "1 . alpn=h2 ipv4hint=203.0.113.99,192.0.2.77", True),
        ("SVCB", "1 www ipv6hint=2001:DB8:2:0::10", True),
        ("HTTPS", "1 . ipv4hint=203.0.113.99", False),
        ("HTTPS", "0 www", False),
    ],
)
def test_address_hints_that_name_a_region(tmp_path, kind, data, is_noted):
    record = f"    records:\n      - {{name: app, type: {kind}, data: '{data}'}}\n"
    east = EAST.replace('"2001:db8:2::10"', '"2001:db8:2::10", "192.0.2.77"')
    messages = notes_of(tmp_path, gslb=CLUSTER.replace("    records:\n", record), east=east)
    expected = f"app.example.com: the address hints of its {kind} record lead clients to east "
    assert any(note.startswith(expected) for note in messages) is is_noted
