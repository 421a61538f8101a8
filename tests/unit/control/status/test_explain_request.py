"""What `gslb explain` says about a URL. tests/integration/ compares that with a real proxy."""

import pytest

from gslb.admin.explanation import ExplainError
from gslb.admin.request_explanation import decode_headers, encode_headers, request_for
from gslb.common.json_documents import dumps
from gslb.config.files import route_lines
from tests.support.config.explained_site import FILES, SECRET, site

WWW = "http://www.example.com"
LISTEN = '["0.0.0.0:80"]'
TLS = "certificates: [{certificate: a.pem, key: a.key}]"


@pytest.fixture
def explain(tmp_path):
    return site(tmp_path)[1]


def written(setting):
    return FILES[setting.file].splitlines()[setting.line - 1].strip()


def guards(request):
    return [(one.owner, one.kind, one.verdict, one.path) for one in request.guards]


def test_each_guard_has_its_verdict_and_its_line(explain):
    request = explain(f"{WWW}/admin/users", "192.0.2.7")
    assert request.summary == "eu refuses it with 403: only 127.0.0.0/28 (gslb.yaml:11)."
    assert written(request.route) == "- {match: {path: /*, method: [GET]}, pool: web}"
    assert guards(request) == [
        ("balancer", "deny", "passes", ""),
        ("service", "deny", "passes", ""),
        ("path_above", "allow", "refuses", "/admin"),
    ]
    lines = ["deny: [127.0.0.99]", "deny: 127.0.0.66", "allow: [127.0.0.0/28]"]
    assert list(map(written, request.guards)) == lines
    assert not request.pools


@pytest.mark.parametrize(
    ("path", "guard"),
    [
        ("/admin", ("route", "allow", "refuses", "")),
        ("/ADMIN/", ("other_spelling", "allow", "refuses", "/admin")),
        ("/private/x", ("path_above", "respond", "refuses", "/private")),
        ("/Staff/x", ("other_spelling", "auth", "required", "/staff/*")),
        ("/admin/public/a", ("service", "deny", "passes", "")),
    ],
)
def test_explain_says_why_a_guard_applies(explain, path, guard):
    assert guards(explain(WWW + path, "192.0.2.7"))[-1] == guard


def test_a_route_in_the_file_of_a_region_has_its_line(explain):
    assert "/b]" in written(explain("http://shop.example.com/b").route)
    assert "/cart" in written(explain("http://store.example.com/cart").route)


def test_a_login_of_the_service_names_its_user(tmp_path):
    login = "auth: {forward: {pool: api, path: '/check?key=s3cr3t', headers: [X-User]}}"
    _, explain = site(tmp_path, ("deny: 127.0.0.66", login))
    request = explain(f"{WWW}/", "192.0.2.7", "GET", "X-User: forged")
    assert request.summary == "With single sign-on at api /check, eu sends it to the pool web."
    assert (request.guards[-1].owner, request.guards[-1].line) == ("service", 7)
    assert [(one.name, one.value) for one in request.request_headers] == [
        ("X-User", "<from single sign-on>")
    ]


def test_the_port_and_the_scheme_choose_the_listener(tmp_path):
    listeners = f"""
    - {{address: "0.0.0.0:80", redirect_to_https: true}}
    - {{address: "0.0.0.0:443", tls: {{{TLS}}}}}
    - {{address: "0.0.0.0:8443", tls: {{{TLS}, client_ca: ca.pem}}}}
    - {{address: "0.0.0.0:9443", tcp: raw}}"""
    _, explain = site(
        tmp_path,
        (LISTEN, listeners),
        ("url: http://eu", "url: https://eu"),
        ("allow: [127.0.0.0/28]}", "client_certificate: required}"),
        ("  pools:\n", '  pools:\n    raw: {servers: ["127.0.0.1:9004"]}\n'),
    )
    plain = explain(f"{WWW}/admin?a=1", "192.0.2.7", "POST")
    assert (plain.status, plain.location) == (308, "https://www.example.com/admin?a=1")
    assert explain(WWW, "192.0.2.7", "GET", "Host: unknown.test").status == 421
    assert explain(f"{WWW}/.well-known/gslb").result == "self_report"

    refused = explain("https://shop.example.com/cart")
    assert (refused.status, guards(refused)[-1][1:3]) == (403, ("client_certificate", "refuses"))
    verified = explain("https://shop.example.com:8443/cart")
    assert verified.summary == "With a client certificate, eu sends it to the pool shop."
    assert [one.owner for one in verified.guards] == ["listener", "balancer", "route"]

    assert explain("https://shop.example.com:9443/").pools == {"raw": 1}
    assert explain("https://shop.example.com:9443/", "127.0.0.99").result == "refused"
    assert "passed on to 0.0.0.0:443" in explain("https://shop.example.com:1/a").notes[0]


def test_another_balancer_has_no_routes(explain):
    request = explain("http://cdn.example.com/admin")
    assert (request.region, request.result, request.route) == ("other", "other_balancer", None)


def test_a_subnet_gets_the_verdicts_of_its_first_address(explain):
    assert "127.0.0.0, the first address" in explain(WWW, "127.0.0.0/24").notes[0]


@pytest.mark.parametrize(
    ("path", "method"), [("/robots.txt", "GET"), ("/api/a", "PUT"), ("/search", "GET")]
)
def test_a_reader_sees_no_configured_value(explain, path, method):
    assert "REDACTED" in (text := dumps(explain(WWW + path, "::1", method, is_operator=False)))
    assert SECRET not in text


def test_an_operator_sees_the_values_that_gslb_config_shows(explain):
    request = explain(f"{WWW}/api/a", "192.0.2.7", "PUT")
    values = {one.name: one.value for one in request.request_headers}
    assert values == {"X-Client": "192.0.2.7", "X-Key": "REDACTED", "X-Debug": ""}
    assert explain(f"{WWW}/robots.txt").body == SECRET


def test_the_value_of_a_condition_is_not_shown(explain):
    request = explain(f"{WWW}/beta", "::1", "GET", f"X-Beta: {SECRET}")
    assert request.route.text.endswith("/beta with the header x-beta")
    assert SECRET not in dumps(request)


def test_each_file_is_parsed_once(explain, monkeypatch):
    explain(WWW)
    monkeypatch.delattr(route_lines, "read")
    assert explain("http://shop.example.com/a").route.line == 10


@pytest.mark.parametrize(
    ("url", "method", "header", "message"),
    [
        ("www.example.com/admin", "GET", "A: b", "write https://www.example.com/path"),
        ("ftp://www.example.com/", "GET", "A: b", "the URL is invalid"),
        ("https:///admin", "GET", "A: b", "the URL is invalid"),
        ("https://a.test:x/", "GET", "A: b", "invalid host or port"),
        ("https://[::1/", "GET", "A: b", "invalid host or port"),
        (f"https://ada:{SECRET}@a.test/", "GET", "A: b", "remove the user"),
        (f"{WWW}/%zz", "GET", "A: b", "with 400: the request target"),
        (f"{WWW}/{'a' * 8000}", "GET", "A: b", "too long"),
        (WWW, "post", "A: b", "in capitals"),
        (WWW, "GET /x", "A: b", "the method is invalid"),
        (WWW, "TRACE", "A: b", "with 405"),
        (WWW, "GET", f"Cookie {SECRET}", "header 1 is invalid"),
        (WWW, "GET", f"A: {SECRET}\r\nB: c", "header 1 is invalid"),
        (WWW, "GET", "Host: a b", "the Host field is malformed"),
    ],
    ids=lambda value: value[:30],
)
def test_a_bad_request_gets_a_message_without_its_values(url, method, header, message):
    with pytest.raises(ExplainError, match=message) as error:
        request_for(url, method, [header])
    assert SECRET not in str(error.value)


def test_a_url_is_sent_as_a_browser_would():
    request = request_for("HTTPS://Bücher.example:443/a b/ü?q=1#top", "GET", ())
    assert request.name == "xn--bcher-kva.example"
    assert (request.head.host, request.head.target) == (request.name.encode(), b"/a%20b/%C3%BC?q=1")


def test_headers_survive_their_encoding():
    headers = ["Cookie: a=%41; b=ü", "X-Empty:", "X-Byte: \udcff"]
    assert decode_headers(encode_headers(headers)) == headers


@pytest.mark.parametrize(
    ("weight", "service", "result"),
    [
        (9, "[eu, other]", "go to another region, and to api only if none can take them."),
        (9, "[eu]", "go to api, because they can't leave eu."),
        (9, "[eu, other]\n    failback: manual", "go to api, because they can't leave eu."),
        (9, "[eu, other]\n    spillover: off", "go to api, because they can't leave eu."),
        (3, "[eu, other]", None),
    ],
)
def test_a_split_says_what_happens_without_its_main_pool(tmp_path, weight, service, result):
    steering = "\n    steering: [failover]"
    _, explain = site(
        tmp_path,
        ("[/a, /b]}, pool: shop}", f"[/a, /b]}}, pools: {{shop: {weight}, api: 1}}}}"),
        ("[eu]\n    aliases: [store", f"{service}{steering}\n    aliases: [store"),
    )
    notes = [one for one in explain("http://shop.example.com/a").notes if "shop has" in one]
    assert [note.rpartition("its requests ")[2] for note in notes] == ([result] if result else [])


def test_the_name_of_the_user_is_shown_only_after_a_password(tmp_path):
    rule = 'deny: 127.0.0.66\n      request_headers: {set: {Remote-User: "{user}"}}'
    _, explain = site(tmp_path, ("deny: 127.0.0.66", rule))
    changes = [explain(WWW + path).request_headers[-1] for path in ("/staff", "/")]
    assert [(one.action, one.value) for one in changes] == [
        ("set", "<the user's name>"),
        ("remove", ""),
    ]


def test_a_preflight_without_a_route_is_answered_by_the_cors_of_its_service(tmp_path):
    rules = 'cors: {origins: "https://*.example.com"}\n      response_headers: {set: {X-A: b}}'
    _, explain = site(tmp_path, ("deny: 127.0.0.66", rules))
    asks = "Origin: https://a.example.com", "Access-Control-Request-Method: DELETE"
    request = explain(f"{WWW}/missing", "127.0.0.1", "OPTIONS", *asks)
    assert request.summary == "eu answers this CORS preflight itself, and allows its origin."
    assert "X-A" in [one.name for one in request.response_headers]
