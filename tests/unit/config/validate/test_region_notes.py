"""What is valid in each value, though clients would lose by it. A sound configuration has no note."""

import pytest

from gslb.common.packaged_data import regions_directory
from gslb.config.load import load
from gslb.config.validate.region_notes import region_notes
from tests.support.config.config_files import CLUSTER, EAST, FILES, WEST, write

STICKY = "      sticky: {}\n"
SECRET = "secrets: {cookie: {env: KEY}}\n"
TLS = '["0.0.0.0:80", {address: "0.0.0.0:443", tls: {certificates: [{certificate: a, key: b}]}}]'
ROUTES = "  routes:\n    - {match: {host: %s}, %s}\n    - {match: {path: /*}, pool: web}\n  pools:"
REDIRECT = "www.example.com", "redirect: {to: 'https://{host}{path}?{query}', status: 308}"
ALL = "  routes: [{match: {path: /*}, pool: web}"
MOVED = "old.example.com", "redirect: {to: '{scheme}://www.example.com{path}?{query}'}"


def notes_of(folder, **files):
    write(folder, {**FILES, **{f"{name}.yaml": text for name, text in files.items()}})
    return list(map(str, region_notes(load(folder, environment={"KEY": "x" * 40}))))


def in_east(old, new):
    assert old in EAST
    return {"east": EAST.replace(old, new)}


def both(east="web", west="web"):
    """A pool with sticky sessions in both regions."""
    files = {"east": EAST.replace("    web:", f"    {east}:") + STICKY}
    return files | {
        "west": WEST.replace("    web:", f"    {west}:").replace("pool: web", f"pool: {west}")
        + STICKY
    }


def own(address, check="    check: {type: http, path: /}\n"):
    """A service with an address of its own in the region east."""
    keys = f"    regions: [east]\n    addresses: {{east: ['{address}']}}\n{check}"
    return {"gslb": CLUSTER.replace("    regions: [east]\n", keys)}


@pytest.mark.parametrize(
    ("files", "note"),
    [
        (in_east("198.51.100.10", "192.0.2.10"), "east and west have the address 192.0.2.10"),
        (
            in_east("http://east.example.net", "http://198.51.100.1"),
            "edges check only 198.51.100.1",
        ),
        (in_east("http://east.example.net", "http://[2001:db8::1]"), "check only 2001:db8::1"),
        (in_east("port: 80}]", "port: 80, weight: 0}]"), "no server with a weight"),
        (
            in_east("port: 80}]", "port: 80}, {id: b, host: backend.example.net, port: 80}]"),
            "are the same server",
        ),
        (
            in_east("port: 80}]", "port: 80}]\n      health: {type: tcp, interval: 1m, fall: 9}"),
            "after 157 s",
        ),
        (
            in_east('["0.0.0.0:80"]', '[{address: "0.0.0.0:80", redirect_to_https: true}]'),
            "and none serves it",
        ),
        (in_east('["0.0.0.0:80"]\n  pools:', f"{TLS}\n{ROUTES % REDIRECT}"), "again and again"),
        (
            in_east(
                "  pools:",
                "  routes: [{match: {path: /}, pool: web}, {match: {path: /a}, pool: web}]\n  pools:",
            ),
            "routes serve only /, /a, and other paths get 404. Write /* for all below it",
        ),
        (
            in_east("port: 80}]", "port: 80}]\n      sticky: {same_site: None}"),
            "`same_site: None` needs HTTPS",
        ),
        (
            in_east('"198.51.100.10"', '"198.51.100.10", "2001:db8::1"'),
            "no listener takes IPv6 from other hosts",
        ),
        (
            in_east("198.51.100.10", "10.0.0.10"),
            "only hosts in the same network can reach 10.0.0.10",
        ),
        ({"gslb": CLUSTER.replace("timeout: 800ms", "timeout: 20ms")}, "that respond after 20 ms"),
        (
            in_east("0.0.0.0:80", "127.0.0.1:80"),
            'no listener takes IPv4 from other hosts. Add "0.0.0.0:80"',
        ),
        (
            in_east("  pools:", "  timeouts: {first_byte: 30ms}\n  pools:"),
            "first_byte ends requests after 30 ms",
        ),
        (
            in_east("  pools:", f"{ALL}, {{match: {{host: a.test}}, pool: web}}]\n  pools:"),
            "a route for a.test gets no requests",
        ),
        (
            in_east("port: 80}]", "port: 80}]\n      sticky: {ttl: 1m}"),
            "after a pause of 60 s, clients lose",
        ),
        (
            {
                **in_east("port: 80}]", "port: 80}]\n      sticky: {domain: exmaple.com}"),
                "gslb": CLUSTER + SECRET,
            },
            "no service is in its domain, exmaple.com",
        ),
        (both(), "www.example.com: without secrets.cookie"),
        (both(west="shop") | {"gslb": CLUSTER + SECRET}, "unless the pools have the same name"),
        (
            {"gslb": CLUSTER.replace("probe: {interval: 1s", "probe: {interval: 1h")},
            "region failure after 3,60",
        ),
        ({"gslb": CLUSTER.replace("max: 10s", "max: 1h")}, "to a failed region for up to 3,600 s"),
        (own("198.51.100.20", ""), "api.example.com: nothing checks its own addresses in east"),
        (own("192.0.2.10"), "west and east have the address 192.0.2.10"),
        (own("10.0.0.10"), "east: only hosts in the same network can reach 10.0.0.10"),
        (own("2001:db8::7"), "clients get 2001:db8::7, but no listener takes IPv6"),
    ],
)
def test_region_settings_that_would_harm_clients_get_a_note(tmp_path, files, note):
    notes = notes_of(tmp_path, **files)
    assert notes and all(note in message for message in notes), notes


@pytest.mark.parametrize(
    "files",
    [
        {},
        in_east("http://east.example.net", "http://198.51.100.10:8080"),
        {
            **in_east("198.51.100.10", "10.0.0.10"),
            "west": WEST.replace("192.0.2.10", "10.1.0.10").replace("2001:db8:1::10", "fd00::10"),
        },
        in_east('["0.0.0.0:80"]', '["127.0.0.1:80"]\n  trusted_proxies: [127.0.0.1]'),
        in_east(
            "port: 80}]", "port: 80}, {id: b, host: backend.example.net, port: 81, weight: 0}]"
        ),
        in_east(
            '["0.0.0.0:80"]', '["0.0.0.0:81", {address: "0.0.0.0:80", redirect_to_https: true}]'
        ),
        in_east("  pools:", ROUTES % REDIRECT),
        in_east('["0.0.0.0:80"]\n  pools:', f"{TLS}\n{ROUTES % MOVED}"),
        in_east("  pools:", "  routes: [{match: {path: /hook}, pool: web}]\n  pools:"),
        both() | {"gslb": CLUSTER + SECRET},
    ],
)
def test_a_sound_configuration_has_no_note(tmp_path, files):
    assert notes_of(tmp_path, **files) == []


def test_the_sample_has_no_note():
    assert list(region_notes(load(regions_directory(), environment={}))) == []


@pytest.mark.parametrize(("canary", "count"), [("", 1), (", sticky: {}", 0)])
def test_a_split_with_only_one_sticky_pool_is_noted(tmp_path, canary, count):
    pool = f"    canary: {{servers: [{{host: canary.example.net, port: 80}}]{canary}}}\n"
    routes = "  routes: [{pools: {web: 9, canary: 1}}]\n"
    notes = notes_of(tmp_path, east=EAST + STICKY + pool + routes)
    assert sum("all users of a split end up in web," in note for note in notes) == count
