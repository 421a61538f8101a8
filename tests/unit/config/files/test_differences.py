"""Previews show each changed setting as the files write it, and no secret."""

import pytest

from gslb.cli.preview import Preview
from gslb.config.files.differences import setting_changes


def changes(old, new, file="gslb.yaml"):
    return setting_changes({file: old.encode()}, {file: new.encode()})


def lines(old, new, file="gslb.yaml"):
    return [line.strip() for line in Preview(values=changes(old, new, file)).lines()][2:]


def routes(*items):
    return f"services: {{www: {{http: {{routes: [{', '.join(items)}]}}}}}}"


def in_region(text):
    return f"region: eu\nbalancer: {text}"


A, B, C = (f"{{match: {{path: /{name}}}, pool: web}}" for name in "abc")


def test_values_keep_their_units():
    old = in_region("{max_body_size: 1MiB, timeouts: {idle: 90s}, workers: 2}")
    new = in_region("{max_body_size: 2GiB, timeouts: {idle: 1m30s, read: 5s}}")
    assert lines(old, new, "europe.yaml") == [
        "regions.eu.balancer.max_body_size: 1MiB -> 2GiB",
        "regions.eu.balancer.timeouts.idle: 90s -> 1m30s",
        "regions.eu.balancer.timeouts.read: added 5s",
        "regions.eu.balancer.workers: removed 2",
    ]


def test_comments_and_the_order_of_keys_are_no_change():
    assert changes("cluster: a\nlog: {level: info}", "log:\n  level: info  # x\ncluster: a") == []


@pytest.mark.parametrize(
    ("new", "line"),
    [
        ((A, C), f"[1]: removed {B}"),
        (("{pool: x}", A, B, C), "[0]: added {pool: x}"),
        ((C, A, B), f"[0]: moved from [2]: {C}"),
        ((A, B.replace("web", "x"), C), f"[1]: {B} -> {B.replace('web', 'x')}"),
    ],
)
def test_only_the_routes_that_differ_are_shown(new, line):
    assert lines(routes(A, B, C), routes(*new)) == [f"services.www.http.routes{line}"]


@pytest.mark.parametrize(
    "text",
    [
        "state: {redis: ['redis://host/SECRET']}",
        "alerts: {receivers: {a: {webhook: 'https://host/SECRET'}}}",
        "alerts: {receivers: {a: {alertmanager: 'https://host/SECRET'}}}",
        "alerts: {receivers: {a: {exec: [page, SECRET]}}}",
        "admin: {operators: {ada: {token: SECRET}}}",
        "zones: {a: {updates: [{key: k, secret: SECRET}]}}",
        "services: {a: {check: {type: http, headers: ['X-A: SECRET']}}}",
        "services: {a: {check: {type: http, path: '/ready?a=SECRET'}}}",
        "services: {a: {check: {type: http, url: 'http://ada:x@SECRET@host/'}}}",
        "services: {a: {check: {type: tcp, send: AUTH SECRET}}}",
        "services: {a: {check: {type: exec, command: [a, b, c, d, SECRET]}}}",
        "services: {a: {check: {type: acme.ldap, bind: SECRET}}}",
        "services: {a: {steering: [{acme.cost: {account: SECRET}}]}}",
        "services: {a: {by_location: {countries: {DE: [{acme.cost: {account: SECRET}}]}}}}",
        "services: {a: {drill: {body: SECRET}}}",
        routes("{match: {headers: {X-A: {prefix: SECRET}}}}"),
        routes("{match: {query: {a: SECRET}}}"),
        routes("{request_headers: {set: {file: SECRET}}}"),
        routes("{response_headers: {add: {X-A: SECRET}}}"),
        routes("{respond: {headers: {X-A: SECRET}}}"),
    ],
)
def test_a_secret_is_shown_as_changed_without_its_value(text):
    other = text.replace("SECRET", "SECRET2")
    for old, new in ((text, other), ("cluster: a", text), (text, "cluster: a")):
        assert "SECRET" not in repr(changes(old, new))
        assert "<hidden>" in " ".join(lines(old, new))


@pytest.mark.parametrize(
    "text",
    [
        in_region("{pools: {redis: {servers: [PUBLIC]}}}"),
        in_region("{limits_redis: {file: PUBLIC}}"),
        in_region("{routes: [{cors: {headers: [PUBLIC]}}]}"),
        in_region("{routes: [{request_headers: {remove: [PUBLIC]}}]}"),
    ],
)
def test_names_and_paths_are_not_hidden(text):
    assert "PUBLIC2" in lines(text, text.replace("PUBLIC", "PUBLIC2"), "eu.yaml")[0]


def test_a_zone_file_shows_its_lines():
    assert lines("a A 192.0.2.1\nb A 192.0.2.2", "a A 192.0.2.1\nb A 192.0.2.3", "a.zone") == [
        'a.zone:2: removed "b A 192.0.2.2"',
        'a.zone:2: added "b A 192.0.2.3"',
    ]


def test_a_change_of_1000_services_fits_on_a_screen():
    def services(ttl):
        return "services:\n" + "".join(f"  s{n}: {{ttl: {ttl(n)}s}}\n" for n in range(1000))

    old = services(lambda _: 5)
    assert lines(old, services(lambda _: 9)) == [
        "services.*.ttl: 5s -> 9s, for s0, s1, s10 and 997 more"
    ]
    assert lines(old, services(lambda n: 6 + n))[11:] == ["and 989 more: see --json"]


def test_the_keys_of_a_node_add_what_the_files_do_not_show():
    preview = Preview(values=changes(routes(A), routes(B)))
    preview = preview.with_keys(["services.www.http.routes", "secrets.cookie"])
    assert [*preview.lines()][-1] == "  secrets.cookie: changed"
    assert len(preview.values) == 3
